"""The contract of the table for Airflow and Prefect. Neither checks files itself, but both install pydantic."""

import csv
from typing import Annotated

from pydantic import BaseModel, Field, TypeAdapter


class House(BaseModel):
    area: float = Field(ge=10)
    rooms: int = Field(ge=1, le=20)
    price: float = Field(ge=0)


def check(table: str) -> None:
    TypeAdapter(Annotated[list[House], Field(min_length=20)]).validate_python(list(csv.DictReader(table.splitlines())))
