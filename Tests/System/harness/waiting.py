"""Waiting for another process."""

import time

# In seconds. Only a test that fails waits so long, so it can be generous enough for a machine that is busy.
PATIENCE = 120
PAUSE_SECONDS_MINIMUM, PAUSE_SECONDS_MAXIMUM = 0.004, 1


def wait(what, condition, seconds=PATIENCE, ignoring=()):
    """Returns the first true result of `condition`. Exceptions of the types in `ignoring` mean "not yet"."""
    __tracebackhide__ = True
    began = time.monotonic()
    while True:
        # The clock is read first, so that a process that was suspended looks once more before it gives up.
        waited, error = time.monotonic() - began, None
        try:
            if result := condition():
                return result
        except ignoring as caught:
            error = caught
        if waited > seconds:
            raise AssertionError(f"waited {seconds} s in vain for {what}") from error
        # The pause grows with the wait and with the cost of a look, so that a short wait stays short and a long one is cheap.
        cost = time.monotonic() - began - waited
        time.sleep(min(max(PAUSE_SECONDS_MINIMUM, waited / 10, 4 * cost), PAUSE_SECONDS_MAXIMUM))
