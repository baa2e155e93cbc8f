"""Batch scoring with a real embedding model, which is downloaded from Hugging Face (90 MB)."""

import csv
import json

import numpy as np
from huggingface_hub import hf_hub_download
from serving import UVICORN, Serving

MODEL = "Xenova/all-MiniLM-L6-v2"
PAIRS = [
    ("A cat sleeps on the sofa.", "The kitten is napping on a couch."),
    ("Interest rates rose again.", "The central bank made loans more expensive."),
    ("The GPU ran out of memory.", 'CUDA error: "allocation failed", reduce the batch size'),
    ("Boil the pasta for ten minutes.", "Cook spaghetti\nin salted water."),
]


class Embeddings(Serving):
    def test_embeddings_of_a_table_are_in_its_order(self) -> None:
        model, table = self.cluster.top / "model", self.cluster.top / "texts.csv"
        for name in ("tokenizer.json", "onnx/model.onnx"):
            hf_hub_download(MODEL, name, local_dir=model)
        self.cluster.muster("artifact", "put", "models/minilm@prod", str(model))
        service = {"replicas": {"min": 0, "max": 2}, "idempotent": True}
        task = {"run": UVICORN.format("embed"), "inputs": {"model": "models/minilm@prod"}, "service": service}
        self.promoted(self.deploy("embed", task))
        texts = [text for pair in PAIRS for text in pair]
        with open(table, "w", newline="") as file:
            csv.writer(file).writerows([["text"], *([text] for text in texts * 25)])

        for more in (["--rate", "100"], ["--replicas", "3"]):
            score = ["score", "--service", "embed", "--input", str(table), "--path", "/embed", "--publish", "vectors"]
            self.assertEqual(self.cluster.json(*score, *more)["rows"], 200)
            lines = self.cluster.muster("artifact", "get", "vectors@latest", "-").stdout.splitlines()
            vectors = np.array([json.loads(line)["result"] for line in lines]).reshape(25, len(texts), 384)
            self.assertTrue(np.allclose(vectors, vectors[0], atol=1e-5))
            nearest = (vectors[0] @ vectors[0].T - np.eye(len(texts))).argmax(axis=1)
            self.assertEqual(nearest.tolist(), [1, 0, 3, 2, 5, 4, 7, 6])
