"""pick.py OUT MODEL...: the model with the smallest error."""

import json
import pathlib
import sys

models = [json.loads(pathlib.Path(path).read_text()) for path in sys.argv[2:]]
best = min(models, key=lambda model: model["error"])
pathlib.Path(sys.argv[1]).write_text(json.dumps(best))
