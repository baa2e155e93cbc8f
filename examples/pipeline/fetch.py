"""fetch.py OUT DATE: the offers of one day. houses.csv, whose numbers are made up, stands for a database."""

import csv
import random
import sys

out, date = sys.argv[1:]
market = random.Random(date)
with open("houses.csv", newline="") as source, open(out, "w", newline="") as target:
    rows, writer = csv.reader(source), csv.writer(target)
    writer.writerow(next(rows))
    for area, rooms, price in rows:
        writer.writerow([area, rooms, f"{float(price) * market.uniform(0.97, 1.03):.1f}"])
