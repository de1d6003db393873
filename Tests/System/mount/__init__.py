"""Programs that work in any mounted directory, so that they can be tried on ext4 first. files/test_mounts.py runs them."""
