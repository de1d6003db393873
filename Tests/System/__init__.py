"""Tests of the built program with real peers. docs/internals/testing.md says how to run them."""
