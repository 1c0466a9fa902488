import os
import threading
import time
import unittest

from concord import _background


class Fork(unittest.TestCase):
    def test_fork_does_not_interrupt_the_background_thread(self) -> None:
        library_lock, entered = threading.Lock(), threading.Event()

        def handshake() -> None:
            with library_lock:
                entered.set()
                time.sleep(0.1)

        _background._running_loop().call_soon_threadsafe(handshake)
        entered.wait()
        if not (child := os.fork()):
            os._exit(library_lock.locked())
        self.assertEqual(os.waitpid(child, 0)[1], 0)
