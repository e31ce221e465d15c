"""Caches the keys below cache/ as APISIX does, and prints their names after each change.

Like lua-resty-etcd, it uses the JSON gateway, and keeps revisions as Lua's numbers. After a watch
is cancelled as compacted, it lists again, and resumes the watch at the compacted revision.
"""

import base64
import http.client
import json
import os
import sys
import time
import urllib.request

RANGE = {
    "key": base64.b64encode(b"cache/").decode(),
    "range_end": base64.b64encode(b"cache0").decode(),
}
RETRY_SECONDS = 0.2
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def post(path: str, body: object) -> http.client.HTTPResponse:
    """Sends a request, and returns the response, which has one message on each line."""
    return OPENER.open(f"{os.environ['ETCDCTL_ENDPOINTS']}/v3/{path}", json.dumps(body).encode())


class Cache:
    """The keys, or None if they must be listed, and the revision at which the watch resumes."""

    def __init__(self) -> None:
        self.keys, self.revision = None, None

    def show(self) -> None:
        """Prints the keys."""
        print(*sorted(base64.b64decode(key).decode() for key in self.keys), file=sys.stderr)

    def follow(self) -> None:
        """Applies events until the watch ends."""
        if self.keys is None:
            with post("kv/range", RANGE) as response:
                listed = json.load(response)
            self.keys = {kv["key"] for kv in listed.get("kvs", [])}
            self.revision = self.revision or float(listed["header"]["revision"]) + 1
            self.show()
        # Lua writes numbers with 14 digits.
        create = {**RANGE, "start_revision": f"{self.revision:.14g}"}
        with post("watch", {"create_request": create}) as response:
            for line in response:
                result = json.loads(line).get("result", {})
                if "compact_revision" in result:
                    self.keys, self.revision = None, float(result["compact_revision"])
                    return
                for event in result.get("events", []):
                    change = self.keys.discard if event.get("type") == "DELETE" else self.keys.add
                    change(event["kv"]["key"])
                    self.revision = float(result["header"]["revision"]) + 1
                    self.show()


cache = Cache()
while True:
    try:
        cache.follow()
    except (OSError, http.client.HTTPException):
        time.sleep(RETRY_SECONDS)
