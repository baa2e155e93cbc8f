"""Eleven programs that know nothing of Muster resume with `checkpoint.dir`. resumed_program.py has the method."""

import pathlib
import subprocess
import unittest

from resumed_program import SAVE_EVERY, ResumedProgram

OFTEN = 2.0  # seconds between two saves of a program that saves more often than `settle`


class XGBoost(ResumedProgram):
    """Writes a new file for each save, under its final name."""

    modules = ("xgboost",)
    project = "xgboost"
    command = "python3 train.py"
    half_written = "*/out/model_*"

    def test_resume_xgboost(self) -> None:
        self.assert_survives()


class Gromacs(ResumedProgram):
    """Renames its saves, and appends to logs whose beginning must match the checksums in the save."""

    programs = ("gmx",)
    project = "gromacs"
    command = "mkdir -p out; exec gmx mdrun -s water.tpr -deffnm out/md -cpi -cpt 0 -nt 1 -reprod -v -stepout 10"
    save_steps = 50
    save_lines = 10  # it flushes twice for each
    half_written = "*/out/*.cpt"
    # After the signal it runs for up to two more saves, which at this pace exceeds the default grace.
    checkpoint = {"grace": "20s"}

    def setUp(self) -> None:
        super().setUp()
        for step in ("solvate -cs spc216 -box 2 -o water.gro", "grompp -f water.mdp -c water.gro -o water.tpr"):
            command = ["gmx", *step.split(), "-p", "water.top"]
            subprocess.run(command, cwd=self.workdir, capture_output=True, check=True)

    def result(self, printed: str, out: pathlib.Path) -> tuple[list[str], list[str]]:
        return (out / "md.gro").read_text().splitlines(), sorted(path.name for path in out.iterdir())

    def test_resume_gromacs(self) -> None:
        self.assert_survives()


class Keras(ResumedProgram):
    """BackupAndRestore overwrites two files, and removes them at the end."""

    modules = ("keras", "torch")
    project = "keras"
    command = "python3 train.py"
    half_written = "*/out/*.h5"

    def test_resume_keras(self) -> None:
        self.assert_survives()


class Lightning(ResumedProgram):
    """Keeps the best checkpoints only while the absolute path of their folder stays the same."""

    modules = ("lightning",)
    project = "lightning"
    command = "python3 train.py"
    half_written = "/tmp/tmp????????"  # it moves each complete file into the folder

    def test_resume_lightning(self) -> None:
        self.assert_survives()


class Optuna(ResumedProgram):
    """Keeps an SQLite database open. The kill comes in a transaction, which its journal must undo."""

    modules = ("optuna",)
    project = "optuna"
    command = "python3 search.py"
    save_every = OFTEN
    half_written = "*/out/study.db"
    saves_in_open_file = True

    def test_resume_optuna(self) -> None:
        self.assert_survives()


class Hdf5(ResumedProgram):
    """Never closes its only file. A save is a flush."""

    modules = ("h5py",)
    saves_in_open_file = True
    project = "hdf5"
    command = "python3 simulate.py"
    save_every = OFTEN
    half_written = None  # HDF5 has no journal, so a kill in a flush can destroy the file on one disk too

    def test_resume_hdf5(self) -> None:
        self.assert_survives()


class Lammps(ResumedProgram):
    """Needs another input script for a resume, and the path of the save."""

    programs = ("lmp",)
    project = "lammps"
    command = "lmp -screen none -in start.in"
    checkpoint = {
        "done": "step-*/DONE",
        "resume": 'lmp -screen none -in continue.in -var save "$(dirname "$MUSTER_RESUME_SAVE")"',
    }
    save_every = OFTEN
    half_written = "*/melt.restart"

    def setUp(self) -> None:
        super().setUp()
        # Open MPI would start a daemon, and leave its files in /tmp after a kill.
        self.env |= {"OMPI_MCA_ess_singleton_isolated": "1", "OMPI_MCA_orte_tmpdir_base": str(self.control)}

    def test_resume_lammps(self) -> None:
        self.assert_survives()


class CatBoost(ResumedProgram):
    """Writes each snapshot under a temporary name, beside logs that stay open."""

    modules = ("catboost",)
    project = "catboost"
    command = "python3 train.py"
    save_steps = 1
    save_lines = 2
    save_every = OFTEN
    half_written = "*/out/*.tmp"
    left_by_kill = "*.tmp"

    def test_resume_catboost(self) -> None:
        self.assert_survives()


class OpenMm(ResumedProgram):
    """Replaces one checkpoint, beside a trajectory that stays open and whose header changes with each frame."""

    modules = ("openmm",)
    project = "openmm"
    command = "python3 simulate.py"
    save_every = OFTEN
    half_written = "*/out/*.tmp"
    left_by_kill = "*.tmp"

    def test_resume_openmm(self) -> None:
        self.assert_survives()


class DistributedCheckpoint(ResumedProgram):
    """Each process writes its part, and then rank 0 the metadata."""

    programs = ("torchrun",)
    project = "dcp"
    command = "train.py"
    half_written = "*/__3_0.distcp"
    is_gang = True

    def test_resume_distributed_checkpoint(self) -> None:
        self.assert_survives()

    def test_resume_distributed_checkpoint_of_three_ranks_with_two(self) -> None:
        run = "torchrun --nnodes $NNODES --node-rank $NODE_RANK --master-addr 127.0.0.1 --master-port $MASTER_PORT"
        task = {"run": f"{run} train.py", "elastic": {"min": 2, "max": 3}, "checkpoint": {"dir": "out"}}
        self.set_pace(SAVE_EVERY)
        job = self.cluster.submit({"train": task | {"env": self.env}}, self.workdir)
        self.cluster.muster("worker", "notice", self.saved(job, 1)["worker"], "--in", "30s")
        self.cluster.running(job, 2)
        self.set_pace(0)
        self.assertEqual(self.cluster.end(job), 0, self.cluster.logs(job))
        self.assertGreater(self.steps(job, 2)[0], 0)
        results = [line for line in self.cluster.logs(job, "--rank", "0").splitlines() if line.startswith("result")]
        self.assertEqual(results, self.restarted_outside([0])[0])


class Trainer(ResumedProgram):
    """Rank 0 writes the model and deletes old saves, except the best one. Each process writes its random state."""

    programs = ("torchrun",)
    modules = ("transformers", "accelerate")
    project = "trainer"
    command = "train.py"
    half_written = "*/optimizer.pt"
    is_gang = True

    def test_resume_trainer(self) -> None:
        self.assert_survives()


if __name__ == "__main__":
    unittest.main()
