"""The file system: its commands, its APIs, its disks and its mounts."""
