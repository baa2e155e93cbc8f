"""dask-jobqueue, unchanged."""

import os
import unittest

from cluster import LONG
from dask_jobqueue import SLURMCluster
from distributed import Client
from with_slurm import WithSlurm


class Dask(WithSlurm):
    def test_workers_compute_and_end_with_their_cluster(self) -> None:
        scheduler = {"host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"}
        cluster = SLURMCluster(
            cores=1,
            memory="1GiB",
            walltime="00:10:00",
            log_directory=str(self.dir),
            scheduler_options=scheduler,
            worker_extra_args=["--host", "127.0.0.1", "--no-dashboard"],
        )
        with cluster, Client(cluster) as client:
            cluster.scale(jobs=2)
            client.wait_for_workers(2, timeout=LONG)
            self.assertEqual(client.submit(sum, client.map(abs, range(-10, 0))).result(), 55)
            jobs = sorted(client.run(os.getenv, "SLURM_JOB_ID").values())
            self.assertEqual(jobs, self.out("squeue -h --me -o %i").split())
        self.becomes("squeue -h --me", "")


if __name__ == "__main__":
    unittest.main()
