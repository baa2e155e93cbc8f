"""simple-slurm, unchanged."""

import datetime
import unittest

from simple_slurm import Slurm
from with_slurm import WithSlurm


class SimpleSlurm(WithSlurm):
    def test_array_waits_for_another_job(self) -> None:
        first = Slurm(job_name="first").sbatch("echo data > input", verbose=False)
        array = Slurm(
            array=range(3, 5),
            cpus_per_task=2,
            gres=["gpu:1"],
            dependency={"afterok": first},
            output=f"{Slurm.JOB_ARRAY_MASTER_ID}_{Slurm.JOB_ARRAY_ID}.out",
            time=datetime.timedelta(minutes=5),
        )
        job = array.sbatch("echo $(cat input)", Slurm.SLURM_ARRAY_TASK_ID, verbose=False)
        self.becomes(f"sacct -nPX -j {job} -o State", "COMPLETED\nCOMPLETED")
        self.assertEqual((self.dir / f"{job}_4.out").read_text(), "data 4\n")

    def test_job_is_listed_and_cancelled(self) -> None:
        slurm = Slurm(job_name="sleeper", mem="100M")
        job = slurm.sbatch("sleep 300", verbose=False)
        self.becomes(f"squeue -h -j {job} -o %t", "R")
        slurm.squeue.update_squeue()
        row = slurm.squeue.jobs[job]
        self.assertEqual((row["NAME"], row["ST"], row["MIN_MEMORY"]), ("sleeper", "R", "100M"))
        slurm.scancel.cancel_job(job)
        self.becomes(f"sacct -nPX -j {job} -o State", "CANCELLED")

    def test_srun_waits_for_its_command(self) -> None:
        self.assertEqual(Slurm(ntasks=1).srun("touch ran"), 0)
        self.assertTrue((self.dir / "ran").exists())


if __name__ == "__main__":
    unittest.main()
