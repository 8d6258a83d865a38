"""A RawClient behind TLS, and a handshake of which the test sends as much as it likes."""

import ssl
from typing import Any

from .encryption import anybody
from .raw_client import RawClient


class TlsClient(RawClient):
    """Asks for TLS as libpq does, or `direct`ly begins with it."""

    def __init__(self, target: Any, context: ssl.SSLContext | None = None, direct: bool = False, receive_buffer: int | None = None):
        super().__init__(target, receive_buffer=receive_buffer)
        try:
            if direct:
                self.socket = (context or anybody()).wrap_socket(self.socket)
            else:
                self.encrypt(context or anybody())
        except BaseException:
            self.close()
            raise


def client_hello() -> bytes:
    outgoing = ssl.MemoryBIO()
    with_nobody = anybody().wrap_bio(ssl.MemoryBIO(), outgoing)
    try:
        with_nobody.do_handshake()
    except ssl.SSLWantReadError:
        pass
    return outgoing.read()
