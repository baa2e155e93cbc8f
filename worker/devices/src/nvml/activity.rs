//! The activity of SMs and tensor cores, from the performance counters (GPM) of Hopper and later GPUs.
//! NVML's utilization only says whether a kernel ran, which is also true while a rank waits for others.

use super::inventory::Found;
use super::library::Library;
use nvml_wrapper::Device as Handle;
use nvml_wrapper::error::nvml_try;
use nvml_wrapper_sys::bindings::{
    NVML_GPM_METRICS_GET_VERSION, NVML_GPM_SUPPORT_VERSION, nvmlGpmMetric_t,
    nvmlGpmMetricId_t_NVML_GPM_METRIC_ANY_TENSOR_UTIL as TENSOR,
    nvmlGpmMetricId_t_NVML_GPM_METRIC_SM_UTIL as SM, nvmlGpmMetricsGet_t, nvmlGpmSample_t, nvmlGpmSupport_t,
};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The shortest time between two samples. NVML needs more than 100 ms, and the check after a task reads a
/// GPU more often than that.
const SPAN_MIN: Duration = Duration::from_millis(500);

/// Thousandths between the last two samples. `None` if unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    pub sm: Option<u32>,
    pub tensor: Option<u32>,
}

/// Measures one device.
pub struct ActivityMeter<'n> {
    library: &'n Library,
    last: Mutex<Option<Measurement<'n>>>,
}

struct Measurement<'n> {
    counters: Counters<'n>,
    at: Instant,
    activity: Activity,
}

/// A buffer of the library with the counters of a device at one moment.
struct Counters<'n> {
    library: &'n Library,
    buffer: nvmlGpmSample_t,
}

// SAFETY: the buffer has one owner, and the calls of NVML can come from any thread.
unsafe impl Send for Counters<'_> {}

impl<'n> ActivityMeter<'n> {
    pub fn new(library: &'n Library) -> Self {
        Self { library, last: Mutex::new(None) }
    }

    /// Unknown at the first reading, and at the first two after an error. An error is no fault of the GPU: a
    /// profiler or a hypervisor can hold the counters.
    pub fn read(&self, found: &Found<'_>) -> Activity {
        // No lock is held during a call, which may never return.
        let before = self.last.lock().take();
        let now = match before {
            Some(before) if before.at.elapsed() < SPAN_MIN => Some(before),
            before => Counters::of(self.library, found).map(|counters| {
                let activity = before.and_then(|it| counters.since(&it.counters)).unwrap_or_default();
                Measurement { counters, at: Instant::now(), activity }
            }),
        };
        let activity = now.as_ref().map(|it| it.activity).unwrap_or_default();
        *self.last.lock() = now;
        activity
    }
}

impl<'n> Counters<'n> {
    fn of(library: &'n Library, found: &Found<'_>) -> Option<Self> {
        let raw = library.raw()?;
        let gpu = found.parent.as_ref().unwrap_or(&found.handle);
        if !has_counters(library, gpu)? || shares_counters(found) {
            return None;
        }
        raw.nvmlGpmSampleFree.as_ref().ok()?;
        let allocate = raw.nvmlGpmSampleAlloc.as_ref().ok()?;
        let mut buffer: nvmlGpmSample_t = std::ptr::null_mut();
        // SAFETY: the pointer is valid for writes.
        nvml_try(unsafe { allocate(&raw mut buffer) }).ok()?;
        let counters = Self { library, buffer };
        let code = if found.parent.is_some() {
            let (instance, _) = library.mig_ids(&found.handle)?;
            let sample = raw.nvmlGpmMigSampleGet.as_ref().ok()?;
            // SAFETY: the handle and the buffer are live ones of this library.
            unsafe { sample(gpu.handle(), instance, buffer) }
        } else {
            let sample = raw.nvmlGpmSampleGet.as_ref().ok()?;
            // SAFETY: the handle and the buffer are live ones of this library.
            unsafe { sample(gpu.handle(), buffer) }
        };
        nvml_try(code).ok().map(|()| counters)
    }

    fn since(&self, earlier: &Counters<'_>) -> Option<Activity> {
        let compute = self.library.raw()?.nvmlGpmMetricsGet.as_ref().ok()?;
        // SAFETY: the type contains only numbers and pointers, for which zeros are valid.
        let mut request: nvmlGpmMetricsGet_t = unsafe { std::mem::zeroed() };
        // Unlike the versions of other structures, this one has no size in it. Each release of the header has
        // another length of the array, and the library uses only the entries that are asked for.
        request.version = NVML_GPM_METRICS_GET_VERSION;
        request.sample1 = earlier.buffer;
        request.sample2 = self.buffer;
        request.numMetrics = 2;
        request.metrics[0].metricId = SM;
        request.metrics[1].metricId = TENSOR;
        // SAFETY: both buffers are live ones of this library, and the pointer is valid for writes.
        nvml_try(unsafe { compute(&raw mut request) }).ok()?;
        Some(Activity { sm: permille(&request.metrics[0]), tensor: permille(&request.metrics[1]) })
    }
}

impl Drop for Counters<'_> {
    fn drop(&mut self) {
        if let Some(free) = self.library.raw().and_then(|raw| raw.nvmlGpmSampleFree.as_ref().ok()) {
            // SAFETY: this library has allocated the buffer, and nothing else has it.
            unsafe { free(self.buffer) };
        }
    }
}

/// `None` if the driver does not tell.
fn has_counters(library: &Library, gpu: &Handle<'_>) -> Option<bool> {
    let query = library.raw()?.nvmlGpmQueryDeviceSupport.as_ref().ok()?;
    let mut support = nvmlGpmSupport_t { version: NVML_GPM_SUPPORT_VERSION, isSupportedDevice: 0 };
    // SAFETY: the handle is a live one of this library, and the pointer is valid for writes.
    nvml_try(unsafe { query(gpu.handle(), &raw mut support) }).ok()?;
    Some(support.isSupportedDevice != 0)
}

/// The counters are those of a GPU instance. A part of one, such as `1c.3g.40gb`, has none of its own.
fn shares_counters(found: &Found<'_>) -> bool {
    found.device.mig.as_ref().is_some_and(|mig| mig.profile.contains("c."))
}

/// The library gives a percentage. Rounding can put it a little above 100, and a reset of the counters
/// anywhere.
fn permille(metric: &nvmlGpmMetric_t) -> Option<u32> {
    nvml_try(metric.nvmlReturn).ok()?;
    (0.0..=105.0).contains(&metric.value).then(|| ((metric.value * 10.0).round() as u32).min(1_000))
}
