"""An ordinary FastAPI server for a pickled model. Only the path of the model comes from Muster."""

import os
import pickle
from pathlib import Path

from fastapi import FastAPI
from pydantic import BaseModel, Field

name, model = pickle.loads(Path(os.environ["MUSTER_INPUT_MODEL"]).read_bytes())
app = FastAPI()


class Image(BaseModel):
    pixels: list[float] = Field(min_length=64, max_length=64)


@app.get("/health")
def health() -> dict[str, str]:
    return {"model": name}


@app.post("/predict")
def predict(image: Image) -> dict[str, int | str]:
    return {"digit": int(model.predict([image.pixels])[0]), "model": name}
