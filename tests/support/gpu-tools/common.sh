# shellcheck shell=sh disable=SC2034
# The machine that the stand-ins for dcgmi, nccl-tests and ib_write_bw describe. Copy this folder, and put
# the copy on the PATH of a worker. A file `machine` in it changes the values below. It is a shell script,
# so it can depend on $MUSTER_WORKER or $MUSTER_TASK. The GPUs are those that the task can see.

# The driver's name of the GPUs. Several models are separated by commas.
model='NVIDIA H100 80GB HBM3'
# 1 if persistence mode is on, and if a GPU is in MIG mode.
persistence=1
mig=0
# Major versions: of DCGM, of CUDA in the driver, and the highest and lowest CUDA that the tools accept.
dcgm=4
cuda=12
dcgm_cuda=13
nccl_cuda=12
# The size of the data by the time of a collective, GB/s.
algbw=240
# A defect: `memory` and `remapping` for DCGM, `wrong` and `ecc` for nccl-tests, `cable` for the link.
defect=
# The directory with the network cards, and the share of a port's rate that the link reaches, percent.
cards=/sys/class/infiniband
link_percent=97
# The rate without `-d` on a machine without that directory, Gb/s. Empty: there is no card.
default_gbits=
# 0 if the limit of locked memory is too low for RDMA.
can_lock=1

# shellcheck disable=SC1091
[ ! -e "${0%/*}/machine" ] || . "${0%/*}/machine"

# LIST: the number of its entries, which commas separate.
count() (
    IFS=,
    # shellcheck disable=SC2086
    set -- $1
    echo $#
)
