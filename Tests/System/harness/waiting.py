"""Waiting for another process."""

import time

# In seconds. Only a test that fails waits so long, so it can be generous enough for a machine that is busy.
PATIENCE = 120
POLL_SECONDS = 0.05


def wait(what, condition, seconds=PATIENCE, ignoring=()):
    """Returns the first true result of `condition`. Exceptions of the types in `ignoring` mean "not yet"."""
    __tracebackhide__ = True
    deadline = time.monotonic() + seconds
    while True:
        # The clock is read first, so that a process that was suspended looks once more before it gives up.
        is_late, error = time.monotonic() > deadline, None
        try:
            if result := condition():
                return result
        except ignoring as caught:
            error = caught
        if is_late:
            raise AssertionError(f"waited {seconds} s in vain for {what}") from error
        time.sleep(POLL_SECONDS)
