"""validate.py OUT RAW: gives the table a uniform notation. The contract of its output checks the values."""

import csv
import sys

out, raw = sys.argv[1:]
with open(raw, newline="") as source, open(out, "w", newline="") as target:
    csv.writer(target).writerows([field.strip().lower() for field in row] for row in csv.reader(source))
