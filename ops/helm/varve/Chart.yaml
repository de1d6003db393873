apiVersion: v2
name: varve
description: An event-sourced storage and sync platform, as one node or a cluster
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.25.0-0"
