//! The performance counters (GPM). The calls refuse what `nvml.h` forbids.

use super::put;
use crate::scenario::{Activity, Gpu};
use crate::state::{Target, call, device_call};
use nvml_wrapper_sys::bindings::{
    nvmlDevice_t, nvmlGpmMetricsGet_t, nvmlGpmSample_t, nvmlGpmSupport_t,
    nvmlReturn_enum_NVML_ERROR_ARGUMENT_VERSION_MISMATCH as MISMATCH,
    nvmlReturn_enum_NVML_ERROR_INVALID_ARGUMENT as INVALID,
    nvmlReturn_enum_NVML_ERROR_NOT_SUPPORTED as UNSUPPORTED, nvmlReturn_enum_NVML_SUCCESS as SUCCESS,
    nvmlReturn_t,
};
use std::ffi::c_uint;
use std::time::{Duration, Instant};

/// The numbers of the header: the version of both structures, and two metrics.
const VERSION: c_uint = 1;
const SM_UTIL: c_uint = 2;
const ANY_TENSOR_UTIL: c_uint = 5;
/// The interval at which the driver refreshes the counters.
const REFRESH: Duration = Duration::from_millis(100);

/// The content of a buffer after a sample.
#[derive(Clone, Copy)]
struct Taken {
    at: Instant,
    /// The position of the GPU, and the ID of its instance.
    source: (usize, Option<c_uint>),
    activity: Activity,
}

/// Ada has the capability 8.9. The consumer cards of Blackwell have 12.0, and no counters.
fn has_counters(gpu: &Gpu) -> bool {
    gpu.capability.0 >= 9 && !gpu.name.contains("GeForce")
}

/// # Safety
/// `support` must be readable and writable, as NVML requires.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn nvmlGpmQueryDeviceSupport(
    device: nvmlDevice_t,
    support: *mut nvmlGpmSupport_t,
) -> nvmlReturn_t {
    // SAFETY: the caller's promise.
    let support = unsafe { &mut *support };
    device_call("nvmlGpmQueryDeviceSupport", device, |_, _, target| match target {
        _ if support.version != VERSION => MISMATCH,
        Target::Gpu(gpu) => {
            support.isSupportedDevice = has_counters(gpu).into();
            SUCCESS
        }
        Target::Mig(..) => INVALID,
    })
}

/// # Safety
/// `sample` must be writable, as NVML requires.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn nvmlGpmSampleAlloc(sample: *mut nvmlGpmSample_t) -> nvmlReturn_t {
    // SAFETY: the caller's promise.
    call("nvmlGpmSampleAlloc", |_| unsafe { put(sample, Box::into_raw(Box::new(None::<Taken>)).cast()) })
}

/// # Safety
/// `sample` must be from [`nvmlGpmSampleAlloc`], and is not used again.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn nvmlGpmSampleFree(sample: nvmlGpmSample_t) -> nvmlReturn_t {
    // SAFETY: the caller's promise.
    drop(unsafe { Box::from_raw(sample.cast::<Option<Taken>>()) });
    SUCCESS
}

/// # Safety
/// `sample` must be from [`nvmlGpmSampleAlloc`].
unsafe fn take(
    name: &str,
    device: nvmlDevice_t,
    instance: Option<c_uint>,
    sample: nvmlGpmSample_t,
) -> nvmlReturn_t {
    device_call(name, device, |_, position, target| {
        let Target::Gpu(gpu) = target else { return INVALID };
        let activity = match (&gpu.mig, instance) {
            _ if !has_counters(gpu) => return UNSUPPORTED,
            (_, None) => Some(gpu.activity),
            (Some(all), Some(id)) => all.get(id as usize).map(|mig| mig.activity),
            (None, Some(_)) => None,
        };
        let Some(activity) = activity else { return INVALID };
        let taken = Taken { at: Instant::now(), source: (position, instance), activity };
        // SAFETY: the caller's promise.
        unsafe { put(sample.cast(), Some(taken)) }
    })
}

/// # Safety
/// `sample` must be from [`nvmlGpmSampleAlloc`].
#[unsafe(no_mangle)]
pub unsafe extern "C" fn nvmlGpmSampleGet(device: nvmlDevice_t, sample: nvmlGpmSample_t) -> nvmlReturn_t {
    // SAFETY: the caller's promise.
    unsafe { take("nvmlGpmSampleGet", device, None, sample) }
}

/// # Safety
/// `sample` must be from [`nvmlGpmSampleAlloc`].
#[unsafe(no_mangle)]
pub unsafe extern "C" fn nvmlGpmMigSampleGet(
    device: nvmlDevice_t,
    instance: c_uint,
    sample: nvmlGpmSample_t,
) -> nvmlReturn_t {
    // SAFETY: the caller's promise.
    unsafe { take("nvmlGpmMigSampleGet", device, Some(instance), sample) }
}

/// # Safety
/// `request` must be readable and writable, and have two samples from [`nvmlGpmSampleAlloc`].
#[unsafe(no_mangle)]
pub unsafe extern "C" fn nvmlGpmMetricsGet(request: *mut nvmlGpmMetricsGet_t) -> nvmlReturn_t {
    // SAFETY: the caller's promise.
    let request = unsafe { &mut *request };
    // SAFETY: the caller's promise.
    let samples = [request.sample1, request.sample2].map(|it| unsafe { it.cast::<Option<Taken>>().read() });
    call("nvmlGpmMetricsGet", |_| {
        let [Some(first), Some(second)] = samples else { return INVALID };
        if request.version != VERSION {
            return MISMATCH;
        }
        if first.source != second.source || second.at <= first.at + REFRESH {
            return INVALID;
        }
        for metric in request.metrics.iter_mut().take(request.numMetrics as usize) {
            let value = match metric.metricId {
                SM_UTIL => second.activity.sm,
                ANY_TENSOR_UTIL => second.activity.tensor,
                _ => None,
            };
            metric.nvmlReturn = if value.is_some() { SUCCESS } else { UNSUPPORTED };
            metric.value = value.unwrap_or(0.0);
        }
        SUCCESS
    })
}
