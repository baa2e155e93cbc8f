"""A registry with one image: registry.py DIRECTORY, where `podman push IMAGE dir:DIRECTORY` has written it.

The image has the name `private`, and needs the login `ann:secret`. The port is written to
DIRECTORY/port.
"""

import base64
import http.server
import json
import pathlib
import sys

DIRECTORY = pathlib.Path(sys.argv[1])
LOGIN = "Basic " + base64.b64encode(b"ann:secret").decode()
MANIFEST = (DIRECTORY / "manifest.json").read_bytes()


class Registry(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        name, kind, reference = (self.path.split("/") + ["", ""])[2:5]
        # A client sends its login only if `/v2/` has asked for one.
        if name in ("", "private") and self.headers["Authorization"] != LOGIN:
            self.refuse(401, "UNAUTHORIZED", "authentication required")
        elif name != "private":
            self.refuse(404, "MANIFEST_UNKNOWN", "manifest unknown")
        elif kind == "manifests":
            self.answer(200, MANIFEST, "application/vnd.oci.image.manifest.v1+json")
        else:
            self.answer(200, (DIRECTORY / reference.removeprefix("sha256:")).read_bytes())

    def refuse(self, status, code, message):
        self.answer(status, json.dumps({"errors": [{"code": code, "message": message}]}).encode())

    def answer(self, status, body, kind="application/json"):
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("WWW-Authenticate", 'Basic realm="test"')
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Registry)
(DIRECTORY / "port.part").write_text(str(server.server_port))
(DIRECTORY / "port.part").rename(DIRECTORY / "port")
server.serve_forever()
