"""Calls the service through a gateway, and fails at the first error: client.py traffic|check GATEWAY.

traffic   sends requests until the broken model has come and gone
check     fails unless the better model answers
"""

import itertools
import json
import os
import ssl
import sys
import time
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path
from typing import Any

mode, gateway = sys.argv[1:]
rows = Path(os.environ["MUSTER_INPUT_ROWS"]).read_text().splitlines()
tls = ssl.create_default_context()
if "MUSTER_SERVICE_CA" in os.environ:
    tls.load_verify_locations(cadata=os.environ["MUSTER_SERVICE_CA"])
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))


def call(path: str, row: str = "") -> dict[str, Any]:
    request = urllib.request.Request(f"{gateway}/digits{path}", row.encode() or None)
    request.add_header("content-type", "application/json")
    # The tasks of a job have a key for the service that it deploys.
    request.add_header("authorization", f"Bearer {os.environ['MUSTER_SERVICE_KEY']}")
    try:
        with opener.open(request, timeout=60) as response:
            return dict(json.load(response))
    except urllib.error.HTTPError as error:
        sys.exit(f"status {error.code}: {error.read().decode()}")
    except OSError as error:
        sys.exit(f"{gateway}: {error}\nhint: start `muster gateway`, and give its URL with --param gateway=URL")


if mode == "traffic":
    models: Counter[str] = Counter()
    last_broken = None
    for number, row in enumerate(itertools.cycle(rows)):
        models[call("/predict", row)["model"]] += 1
        # No client sees a prediction fail, because the gateway repeats it on another replica.
        if call("/health")["model"] == "broken":
            last_broken = number
        if last_broken == number - 100:
            break
        time.sleep(0.01)
    print(f"no request has failed; answers by model: {dict(models)}")
else:
    answers = [call("/predict", row) for row in rows]
    right = sum(answer["digit"] == json.loads(row)["digit"] for answer, row in zip(answers, rows, strict=True))
    names = {answer["model"] for answer in answers}
    print(f"{' and '.join(sorted(names))} answers: {right} of {len(rows)} digits are right")
    sys.exit(names != {"better"})
