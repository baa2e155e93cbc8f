"""examples/serve as it is, and batch scoring with its service."""

import json

from cluster import REPOSITORY
from serving import Serving


class Example(Serving):
    def test_example_promotes_the_better_model_and_rolls_back_the_broken_one(self) -> None:
        file = str(REPOSITORY / "examples/serve/job.yaml")
        job = self.cluster.muster("submit", file, "--param", f"gateway=http://{self.address}").stdout.strip()
        self.cluster.end(job)

        tasks = self.cluster.json("show", job)["tasks"]
        others = {task["name"]: task["state"] for task in tasks if task["state"] != "succeeded"}
        self.assertEqual(others, {"broken": "failed"}, self.cluster.logs(job))
        revisions = self.cluster.json("service", "show", "digits")["revisions"]
        self.assertEqual([revision["verdict"] for revision in revisions], ["rolled_back", "stable", "replaced"])
        self.assertIn("error_rate", revisions[0]["reason"])

        score = ["score", "--service", "digits", "--input", f"{job}.train.rows", "--path", "/predict"]
        results = [self.cluster.json(*score, *more)["results"] for more in ([], ["--replicas", "2"])]
        artifacts = [f"{job}.train.rows", *results]
        rows, through_gateway, own = (self.cluster.muster("artifact", "get", name, "-").stdout for name in artifacts)
        self.assertEqual(through_gateway, own)
        pairs = zip(rows.splitlines(), own.splitlines(), strict=True)
        right = sum(json.loads(row)["digit"] == json.loads(line)["result"]["digit"] for row, line in pairs)
        self.assertGreater(right, 435)
