"""The user of the tests of edits: `user.py FOLDER SEED EDITS quiet|racing COMMAND…` edits a folder, and submits it.

It prints a JSON object: the edits, the command's output, and for each path the states in which a job may find it.
With `racing`, some files change while the command runs, so that they have several states.
"""

import json
import os
import random
import shutil
import subprocess
import sys
import time
from pathlib import Path

import task
from task import beside, files, folders

KIB = 1 << 10
# Around the limits of a file in memory, in a pack and in one chunk. The folder has several packs.
SIZES = [0, 1, 16, 16, 16, 16, 900, 900, 900, 4 * KIB, 4 * KIB, 64 * KIB + 1, 128 * KIB, 128 * KIB, 128 * KIB + 1]
LARGE = 1024 * KIB + 5
FILES = 48
# Many files have this time, as after an archive was unpacked.
OLD_SECOND = 1_700_000_000


def add_file(top, chance, size=None):
    path = beside(chance.choice([top, *folders(top)]) / "file", chance)
    path.write_bytes(chance.randbytes(chance.choice(SIZES) if size is None else size))
    if chance.random() < 0.5:
        os.utime(path, (OLD_SECOND, OLD_SECOND))


def add_folder(top, chance):
    beside(chance.choice([top, *folders(top)]) / "folder", chance).mkdir()


def refill(top, chance):
    """Replaces what edits have removed."""
    while len(folders(top)) < 6:
        add_folder(top, chance)
    while len(files(top)) < FILES:
        add_file(top, chance)
    if not any(path.stat().st_size >= LARGE for path in files(top)):
        add_file(top, chance, LARGE)


def stamp_whole_second(path, chance):
    second = int(path.stat().st_mtime)
    task.change_byte(path, chance)
    os.utime(path, (second, second))


def touch(path, chance):
    os.utime(path, (OLD_SECOND, OLD_SECOND + chance.randrange(3)))


def replace(path, chance):
    """As an editor saves. The new file has the size, the mode and the time of the old one."""
    new = shutil.copy2(path, beside(path, chance))
    task.change_unseen(new, chance)
    new.replace(path)


def write_again(path, chance):
    """The file system may give the new file the inode of the old one."""
    before = path.stat()
    path.unlink()
    path.write_bytes(chance.randbytes(before.st_size))
    task.restore_time(path, before)


def duplicate(path, chance):
    shutil.copy2(path, beside(path, chance))


def file_becomes_folder(path, chance):
    inner = path.rename(beside(path, chance))
    path.mkdir()
    inner.rename(path / path.name)


def folder_becomes_file(path, chance):
    shutil.rmtree(path)
    path.write_bytes(chance.randbytes(16))


def links(top):
    return [path for path in task.entries(top) if path.is_symlink()]


def add_link(path, chance):
    beside(path, chance).symlink_to(path.name)


def point_elsewhere(path, chance):
    targets = [other.name for other in sorted(path.parent.iterdir()) if not other.is_symlink()]
    path.unlink()
    path.symlink_to(chance.choice(targets or ["nothing"]))


def link_becomes_file(path, chance):
    path.unlink()
    path.write_bytes(chance.randbytes(16))


def change_folder_mode(path, chance):
    path.chmod(chance.choice([0o700, 0o750, 0o755]))


def twin_of(path):
    """A twin has the names, sizes and times of its original, and other content."""
    return path.with_name(f"{path.name}-twin")


def add_twin_file(path, chance):
    if not os.path.lexists(twin_of(path)):
        task.change_unseen(shutil.copy2(path, twin_of(path)), chance)


def add_twin_folder(path, chance):
    if not os.path.lexists(twin_of(path)) and len(task.entries(path)) <= 12:
        for file in files(shutil.copytree(path, twin_of(path), symlinks=True)):
            task.change_unseen(file, chance)


def twin_files(top):
    return [path for path in files(top) if twin_of(path).is_file()]


def twin_folders(top):
    return [path for path in folders(top) if twin_of(path).is_dir()]


def swap_with_twin(path, chance):
    """The files in a folder keep all of their times, also those of their inodes."""
    aside = path.rename(beside(path, chance))
    twin_of(path).rename(path)
    aside.rename(twin_of(path))


OF_FILES = [
    *(task.change_byte, task.change_unseen, task.change_mapped, stamp_whole_second, replace, write_again, touch),
    *(task.append, task.truncate, task.rename, task.change_mode, task.remove, task.replace_by_link),
    *(duplicate, add_twin_file, add_link, file_becomes_folder),
]
OF_FOLDERS = [task.rename, task.remove_folder, add_twin_folder, change_folder_mode, folder_becomes_file]
EDITS = [
    *((files, edit) for edit in OF_FILES),
    *((folders, edit) for edit in OF_FOLDERS),
    *((links, edit) for edit in (point_elsewhere, link_becomes_file, task.remove)),
    *[(twin_files, swap_with_twin), (twin_folders, swap_with_twin)] * 2,
]


def create(top, chance):
    top.mkdir()
    refill(top, chance)
    for path in chance.sample(files(top), 4):
        add_twin_file(path, chance)
        add_link(path, chance)
    for path in folders(top):
        add_twin_folder(path, chance)


def edit(top, chance, count):
    made = []
    while len(made) < count:
        candidates, change = chance.choice(EDITS)
        if paths := candidates(top):
            path = chance.choice(paths)
            change(path, chance)
            made.append(f"{change.__name__} {path.relative_to(top)}")
            refill(top, chance)
    return made


def race(top, chance, client, allowed):
    """Changes single bytes, so that a reader always finds a whole state, also if the time tells it nothing."""
    paths = chance.sample([path for path in files(top) if path.stat().st_size], 3)
    # The last change falls into any phase of the submission.
    for _ in range(chance.randint(1, 60)):
        time.sleep(chance.random() / 200)
        path = chance.choice(paths)
        before = path.stat()
        states = allowed[str(path.relative_to(top))]
        task.change_byte(path, chance)
        if chance.random() < 0.5:
            task.restore_time(path, before)
        states.append(task.describe(path, with_time=False))
        if client.poll() is not None:
            return


def main(top, seed, count, is_racing, command):
    chance = random.Random(seed)
    if not top.exists():
        create(top, chance)
    made = edit(top, chance, count)
    with_times = os.environ["TIMES"] == "true"
    allowed = {path: [state] for path, state in task.listing(top, with_times).items()}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as client:
        if is_racing:
            race(top, chance, client, allowed)
        printed, errors = client.communicate()
    code = client.returncode
    # Unlike a submission, an upload does not pack again by itself.
    if is_racing and "artifact" in command and "changed while it was read" in errors:
        again = subprocess.run(command, capture_output=True, text=True, check=False)
        printed, errors, code = again.stdout, again.stderr, again.returncode
    print(errors, file=sys.stderr)
    print(json.dumps({"edits": made, "printed": printed.strip(), "allowed": allowed}))
    sys.exit(code)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), sys.argv[4] == "racing", sys.argv[5:])
