#!/usr/bin/env bash
# Installs Slurm for the tests of the driver `slurm`, if that is safe. It is optional: otherwise the
# script prints the reason and exits with 0, and the tests are skipped. It prints nothing if Slurm
# is installed. With `all`, it also installs Open MPI and the other tools of tests/slurm.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/env.sh

programs=(slurmctld slurmd sbatch munged)
packages=(slurmctld slurmd slurm-client munge)
missing=()
if [ "${1:-}" = all ]; then
    programs+=(mpirun.openmpi mksquashfs ip)
    packages+=(openmpi-bin libopenmpi-dev libpmix-dev python3-mpi4py squashfs-tools iproute2)
    /usr/bin/python3 -c 'import mpi4py' 2>/dev/null || missing+=(mpi4py)
    mpicc.openmpi -E -include mpi.h -x c /dev/null >/dev/null 2>&1 || missing+=(mpi.h)
fi
for program in "${programs[@]}"; do
    has_program "$program" || missing+=("$program")
done
[ "${#missing[@]}" -gt 0 ] || exit 0

# With systemd the packages start their daemons, which could disturb a machine that is in use.
install_packages --services "the tests of the driver slurm are skipped" "${packages[@]}" || true
