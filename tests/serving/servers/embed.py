"""A FastAPI server for a sentence embedding model in ONNX."""

import os

import numpy as np
import onnxruntime
from fastapi import Body, FastAPI
from tokenizers import Tokenizer

MODEL = os.environ["MUSTER_INPUT_MODEL"]
tokenizer = Tokenizer.from_file(f"{MODEL}/tokenizer.json").compile()
options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 1
session = onnxruntime.InferenceSession(f"{MODEL}/onnx/model.onnx", options)
app = FastAPI()


@app.post("/embed")
def embed(text: str = Body(embed=True)) -> list[float]:
    tokens = tokenizer.encode(text)
    inputs = {"input_ids": tokens.ids, "attention_mask": tokens.attention_mask, "token_type_ids": tokens.type_ids}
    states = session.run(None, {name: np.array([ids], np.int64) for name, ids in inputs.items()})[0][0]
    mean = states[np.array(tokens.attention_mask, bool)].mean(axis=0)
    return [float(value) for value in mean / np.linalg.norm(mean)]
