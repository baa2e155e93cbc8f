"""Six programs that know nothing of Muster resume with `checkpoint.dir`. resumed_program.py has the method."""

import pathlib
import subprocess
import unittest

from resumed_program import SAVE_EVERY, ResumedProgram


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
