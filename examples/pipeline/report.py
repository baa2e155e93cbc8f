"""report.py OUT MODEL: describes a model."""

import json
import pathlib
import sys

model = json.loads(pathlib.Path(sys.argv[2]).read_text())
text = f"Best model: rate {model['rate']}, {model['epochs']} epochs, mean error {model['error']:.1f}\n"
pathlib.Path(sys.argv[1]).write_text(text)
