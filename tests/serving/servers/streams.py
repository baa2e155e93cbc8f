"""A FastAPI server with server-sent events and a WebSocket."""

import asyncio
import os
from collections.abc import AsyncIterator

from fastapi import FastAPI, WebSocket
from fastapi.responses import StreamingResponse

app = FastAPI()
VERSION = os.environ["VERSION"]


@app.get("/events")
def events() -> StreamingResponse:
    async def endless() -> AsyncIterator[str]:
        while True:
            yield f"data: {VERSION}\n\n"
            await asyncio.sleep(0.05)

    return StreamingResponse(endless(), media_type="text/event-stream")


@app.websocket("/echo")
async def echo(socket: WebSocket) -> None:
    await socket.accept()
    async for text in socket.iter_text():
        await socket.send_text(f"{VERSION} {text}")
