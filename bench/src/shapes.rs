//! Shapes of tasks: the resources that tasks of the openb trace request, with their frequency.

use muster_model::workers::resources::{GpuAmount, GpuRequest, Resources};

/// The 30 most frequent shapes in the default list of the trace, plus one shape each for its tasks
/// with 8 and with 4 GPUs. Together they are 86 % of the list. The fields are frequency,
/// milli-CPUs, MiB, GPUs, and thousandths of each GPU.
pub const SHAPES: [(u64, u64, u64, u32, u16); 32] = [
    (1047, 3152, 5600, 1, 810),
    (857, 11300, 49152, 1, 1000),
    (534, 11400, 48128, 1, 1000),
    (470, 3152, 5600, 1, 1000),
    (388, 11908, 47104, 1, 470),
    (364, 12500, 57344, 0, 0),
    (360, 8000, 30517, 1, 470),
    (284, 32000, 49152, 0, 0),
    (255, 18708, 64512, 1, 1000),
    (237, 11908, 47104, 1, 650),
    (195, 9810, 41560, 1, 1000),
    (163, 8000, 30517, 0, 0),
    (158, 15700, 58368, 1, 1000),
    (158, 12000, 24576, 1, 1000),
    (153, 11908, 47104, 1, 1000),
    (120, 15400, 51200, 0, 0),
    (111, 4000, 22888, 1, 320),
    (108, 16000, 32768, 1, 1000),
    (104, 8000, 16384, 1, 1000),
    (104, 4000, 24576, 1, 1000),
    (99, 12000, 16384, 1, 1000),
    (95, 16500, 51200, 0, 0),
    (93, 14200, 58368, 1, 1000),
    (84, 4000, 30517, 1, 230),
    (84, 24200, 93184, 1, 1000),
    (78, 4000, 15258, 1, 320),
    (75, 3152, 5600, 1, 590),
    (72, 8000, 30517, 1, 320),
    (72, 4152, 10600, 1, 550),
    (65, 11400, 77824, 1, 1000),
    (44, 88000, 327_680, 8, 1000),
    (15, 32200, 132_096, 4, 1000),
];

/// The request of a task with this shape.
///
/// # Panics
/// The shape does not exist.
#[must_use]
pub fn resources(shape: usize) -> Resources {
    let (_, cpu_milli, mib, devices, milli) = SHAPES[shape];
    let amount =
        if milli < 1_000 && devices == 1 { GpuAmount::Fraction(milli) } else { GpuAmount::Whole(devices) };
    let gpus = (devices > 0).then(|| GpuRequest { amount, ..GpuRequest::default() });
    Resources { cpu_milli, memory: mib << 20, disk: 0, gpus }
}
