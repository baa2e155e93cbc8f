"""A training that knows nothing of Muster: it saves in `out`, and continues from what it finds there.

Usage: folder_program.py TOLD LAYOUT PAUSE. In its first run it stops after the save of step 30, or with the
pause `half` inside the next one, until it is killed. It tells the test what it sees, in the directory TOLD.
After each of these saves it waits until the test says there that the save is committed.
"""

import hashlib
import os
import pathlib
import shutil
import signal
import sys
import time

told, layout, pause = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3]
rank = int(os.environ.get("NODE_RANK", "0"))
out = pathlib.Path("out")
# In the layout `ranks` each rank saves a part, and rank 0 removes the old saves of all.
own = f"-{rank}" if layout == "ranks" else ""
saves = rank == 0 or layout == "ranks"


def tell(name, text):
    (told / f"{name}{rank}.new").write_text(text)
    (told / f"{name}{rank}.new").rename(told / f"{name}{rank}")


def describe(with_times):
    lines = []
    for path in sorted(out.rglob("*")):
        found = path.lstat()
        content = os.readlink(path) if path.is_symlink() else path.read_text()[:20] if path.is_file() else ""
        links = found.st_nlink if path.is_file() else 0
        time_ns = found.st_mtime_ns if with_times and not path.is_dir() else ""
        lines.append(f"{path} {found.st_mode:o} {links} {content!r} {time_ns}")
    return "\n".join(lines)


def hang():
    tell("paused", str(os.getpid()))
    while True:
        print("waiting", flush=True)
        time.sleep(0.2)


def wait_for(name):
    while not (told / name).exists():
        print("waiting", flush=True)
        time.sleep(0.1)


def place(step):
    return out if layout == "overwrite" else out / f"checkpoint-{step}"


def save(step, state, is_cut):
    # A removal after the save could come too late for its checkpoint.
    if rank == 0 and step > 20:
        if is_first and layout == "ranks":
            wait_for(f"saved-{step - 20}-1")
        shutil.rmtree(out / f"checkpoint-{step - 20}", ignore_errors=True)
    place(step).mkdir(parents=True, exist_ok=True)
    (place(step) / f"weights{own}.bin").write_text(f"{step} {state}")
    if is_cut:
        hang()
    (place(step) / f"optimizer{own}.bin").write_text(f"{step} {state}")
    if rank > 0:
        return
    if step == 10:
        (out / "empty").mkdir()
        (out / "best.bin").write_text(state)
        (out / "best.bin").chmod(0o440)
        os.link(out / "best.bin", out / "best-again.bin")
        (out / "best").symlink_to("best.bin")


def save_and_exit(*_):
    if saves:
        save(step, state, False)
    sys.exit(143)


def load():
    steps = [int(path.name.split("-")[1]) for path in out.glob("checkpoint-*")]
    if not steps and not (out / "weights.bin").exists():
        return 0, ""
    newest = place(max(steps, default=0))
    weights, optimizer = ((newest / f"{name}{own}.bin").read_text() for name in ["weights", "optimizer"])
    assert weights == optimizer, "the files are from two saves"
    return int(weights.split()[0]), weights.split()[1]


is_first = not (told / f"paused{rank}").exists()
if not is_first:
    tell("found", describe(False))
    tell("times-found", describe(True))
step, state = (0, "") if is_first else load()
while step < 50:
    time.sleep(0.4)
    step += 10
    state = hashlib.sha256(f"{state}{step}".encode()).hexdigest()
    if is_first and step == 40:
        if rank == 0:
            tell("times-saved", describe(True))
        if pause == "signal":
            signal.signal(signal.SIGTERM, save_and_exit)
        if pause != "half":
            hang()
    if saves:
        save(step, state, is_first and step == 40 and (rank > 0 or layout != "ranks"))
    if is_first and step == 40:
        hang()
    print("step", step, flush=True)
    if is_first:
        tell(f"saved-{step}-", "")
        wait_for(f"committed-{step}")
tell("result", state)
