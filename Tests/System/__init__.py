"""Tests of the built program with real peers. docs/testing.md says how to run them."""
