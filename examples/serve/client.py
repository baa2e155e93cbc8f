"""Calls the service through a gateway: client.py traffic|check GATEWAY.

traffic   sends requests until the broken revision has come and gone; like a real client, it repeats failed ones
check     fails unless the better model answers
"""

import itertools
import json
import os
import sys
import time
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path
from typing import Any

mode, gateway = sys.argv[1:]
rows = Path(os.environ["MUSTER_INPUT_ROWS"]).read_text().splitlines()
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
seen: Counter[str] = Counter()


def predict(row: str) -> dict[str, Any]:
    request = urllib.request.Request(f"{gateway}/digits/predict", row.encode(), {"content-type": "application/json"})
    for _ in range(30):
        try:
            with opener.open(request, timeout=60) as response:
                answer: dict[str, Any] = json.load(response)
            seen[answer["model"]] += 1
            return answer
        except urllib.error.HTTPError as error:
            seen[f"status {error.code}"] += 1
        except OSError as error:
            print(f"{gateway}: {error}; is `muster gateway` running?")
            time.sleep(1)
    sys.exit(f"a request has failed 30 times: {dict(seen)}")


if mode == "traffic":
    good_in_a_row = 0
    for row in itertools.cycle(rows):
        errors = seen["status 500"]
        predict(row)
        good_in_a_row = good_in_a_row + 1 if seen["status 500"] == errors else 0
        if errors and good_in_a_row == 100:
            break
        time.sleep(0.01)
    print(f"no request was lost: {dict(seen)}")
else:
    answers = [predict(row) for row in rows]
    right = sum(answer["digit"] == json.loads(row)["digit"] for answer, row in zip(answers, rows, strict=True))
    models = {answer["model"] for answer in answers}
    print(f"{' and '.join(sorted(models))} answers: {right} of {len(rows)} digits are right")
    sys.exit(models != {"better"})
