"""Runs gcp-storage-emulator with the bucket `backups`: `python gcs_server.py PORT`, by the Python that has the emulator.

pgBackRest needs three things that the emulator lacks: TLS, a server for tokens, and the id of an upload in a header.
"""

import socket
import ssl
import sys
import threading
from functools import partial
from http.server import ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from gcp_storage_emulator import server
from gcp_storage_emulator.handlers import buckets
from gcp_storage_emulator.storage import Storage

TOKEN = "the-token"


class Handler(server.RequestHandler):
    protocol_version = "HTTP/1.1"
    turn = threading.Lock()
    """The emulator expects one request at a time."""

    def setup(self):
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        super().setup()

    def answer(self):
        if self.path == "/token":
            self.rfile.read(int(self.headers["Content-Length"]))
            response = server.Response(self)
            response.json({"access_token": TOKEN, "token_type": "Bearer", "expires_in": 3600})
            response.close()
        elif self.headers["Authorization"] != f"Bearer {TOKEN}":
            self.send_error(401)
        else:
            with self.turn:
                server.Router(self).handle(self.command)

    do_GET = do_POST = do_PUT = do_DELETE = answer

    def send_header(self, keyword, value):
        super().send_header(keyword, value)
        if keyword == "Location":
            super().send_header("X-GUploader-UploadID", parse_qs(urlsplit(value).query)["upload_id"][0])


def main():
    storage = Storage(use_memory_fs=True)
    buckets.create_bucket("backups", storage)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("server.crt", "server.key")
    listener = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), partial(Handler, storage))
    listener.socket = tls.wrap_socket(listener.socket, server_side=True, do_handshake_on_connect=False)
    listener.serve_forever()


if __name__ == "__main__":
    main()
