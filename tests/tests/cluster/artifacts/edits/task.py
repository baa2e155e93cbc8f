"""The task of the tests of edits: `task.py FOLDER SEED` prints the files that it finds, and then changes them.

It makes the same changes in a plain copy, and fails if the two differ afterwards.
"""

import hashlib
import json
import mmap
import os
import random
import shutil
import stat
import sys
import tempfile
from pathlib import Path


def entries(top):
    """Links are not followed."""
    return sorted(Path(folder, name) for folder, folders, files in os.walk(top) for name in folders + files)


def files(top):
    return [path for path in entries(top) if path.is_file() and not path.is_symlink()]


def folders(top):
    return [path for path in entries(top) if path.is_dir() and not path.is_symlink()]


def describe(path, with_time):
    found = path.lstat()
    if stat.S_ISLNK(found.st_mode):
        return f"link to {os.readlink(path)}"
    if stat.S_ISDIR(found.st_mode):
        return stat.filemode(found.st_mode)
    text = f"{stat.filemode(found.st_mode)} {found.st_size} {hashlib.sha256(path.read_bytes()).hexdigest()[:16]}"
    return f"{text} at {found.st_mtime_ns}" if with_time else text


def listing(top, with_times):
    return {str(path.relative_to(top)): describe(path, with_times) for path in entries(top)}


def restore_time(path, before):
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def change_byte(path, chance):
    """Keeps the size, unless the file is empty."""
    with path.open("r+b") as file:
        at = chance.randrange(max(path.stat().st_size, 1))
        old = os.pread(file.fileno(), 1, at) or b"\0"
        os.pwrite(file.fileno(), bytes([old[0] ^ chance.randrange(1, 256)]), at)


def change_unseen(path, chance):
    before = path.stat()
    change_byte(path, chance)
    restore_time(path, before)


def change_mapped(path, chance):
    if path.stat().st_size:
        with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            # A read first, so that the write may find its page mapped already.
            mapped[chance.randrange(len(mapped))] ^= 0xFF


def append(path, chance):
    with path.open("ab") as file:
        file.write(chance.randbytes(chance.randint(1, 99)))


def truncate(path, _chance):
    os.truncate(path, path.stat().st_size // 2)


def beside(path, chance):
    return path.with_name(f"n{chance.getrandbits(48):x}")


def rename(path, chance):
    path.rename(beside(path, chance))


def change_through_link(path, chance):
    link = beside(path, chance)
    os.link(path, link)
    change_unseen(link, chance)


def change_while_open(path, chance):
    with path.open("rb") as reader:
        change_byte(path, chance)
        assert reader.read() == path.read_bytes(), f"an earlier reader of {path} has old bytes"


def replace_by_link(path, chance):
    path.unlink()
    path.symlink_to(beside(path, chance).name)


def change_mode(path, chance):
    path.chmod(chance.choice([0o600, 0o644, 0o700, 0o755]))


def remove(path, _chance):
    path.unlink()


def remove_folder(path, _chance):
    shutil.rmtree(path)


CHANGES = [
    *((files, change) for change in (change_unseen, change_mapped, change_through_link, change_while_open)),
    *((files, change) for change in (append, truncate, rename, replace_by_link, change_mode, remove)),
    (folders, rename),
    (folders, remove_folder),
]


def meddle(top, seed):
    chance = random.Random(seed)
    # A single change is the hardest to notice for a worker that uses the files again.
    for _ in range(chance.choice([0, 1, 1, 2, 16])):
        candidates, change = chance.choice(CHANGES)
        if paths := candidates(top):
            change(chance.choice(paths), chance)


def main(top, seed):
    print("seen", json.dumps(listing(top, with_times=os.environ["TIMES"] == "true")), flush=True)
    with tempfile.TemporaryDirectory() as scratch:
        plain = shutil.copytree(top, Path(scratch, "plain"), symlinks=True)
        for folder in (top, plain):
            meddle(folder, f"{seed} {os.environ.get('MUSTER_INDEX')}")
        if differences := listing(top, False).items() ^ listing(plain, False).items():
            sys.exit(f"the files differ from a plain copy after the same changes: {sorted(differences)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
