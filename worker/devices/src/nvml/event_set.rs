//! A set of XID events of several GPUs. The safe wrapper omits the MIG instance of an event, and it
//! destroys the set when one GPU refuses its events.

use nvml_wrapper::Device;
use nvml_wrapper::error::{NvmlError, nvml_try};
use nvml_wrapper_sys::bindings::{
    NvmlLib, nvmlEventData_t, nvmlEventSet_t, nvmlEventTypeXidCriticalError as XID,
};

/// An XID that the driver has reported.
#[derive(Clone, Copy, Debug)]
pub struct Xid {
    pub code: u32,
    /// Handle of the GPU as a number, as [`number`] returns it.
    pub gpu: usize,
    /// GPU instance and compute instance that the XID concerns. `None` for all instances.
    pub instance: (Option<u32>, Option<u32>),
}

/// The set. It is freed when it is dropped.
pub struct EventSet<'l> {
    library: &'l NvmlLib,
    set: nvmlEventSet_t,
}

impl<'l> EventSet<'l> {
    /// Creates an empty set.
    ///
    /// # Errors
    /// The library is too old, or the driver refuses the set.
    pub fn new(library: &'l NvmlLib) -> Result<Self, NvmlError> {
        // A symbol that an old library lacks would panic when called.
        let is_complete = library.nvmlEventSetCreate.is_ok()
            && library.nvmlDeviceRegisterEvents.is_ok()
            && library.nvmlEventSetWait_v2.is_ok()
            && library.nvmlEventSetFree.is_ok();
        if !is_complete {
            return Err(NvmlError::FunctionNotFound);
        }
        let mut set = std::ptr::null_mut();
        // SAFETY: the pointer is valid for writes.
        nvml_try(unsafe { library.nvmlEventSetCreate(&raw mut set) })?;
        Ok(Self { library, set })
    }

    /// Adds the XIDs of a GPU. After [`NvmlError::Unknown`], the set is unusable.
    ///
    /// # Errors
    /// The driver refuses, for example because the GPU reports no XIDs.
    pub fn add(&self, gpu: &Device<'_>) -> Result<(), NvmlError> {
        // SAFETY: the set and the handle are live ones of this library.
        nvml_try(unsafe { self.library.nvmlDeviceRegisterEvents(gpu.handle(), u64::from(XID), self.set) })
    }

    /// Waits for the next XID.
    ///
    /// # Errors
    /// [`NvmlError::Timeout`], or an error of the driver.
    pub fn wait(&self, timeout_ms: u32) -> Result<Xid, NvmlError> {
        let mut data = nvmlEventData_t {
            device: std::ptr::null_mut(),
            eventType: 0,
            eventData: 0,
            gpuInstanceId: u32::MAX,
            computeInstanceId: u32::MAX,
        };
        // SAFETY: the set is a live one of this library, and the pointer is valid for writes.
        nvml_try(unsafe { self.library.nvmlEventSetWait_v2(self.set, &raw mut data, timeout_ms) })?;
        // NVML's value for no instance.
        let instance = |id: u32| (id != u32::MAX).then_some(id);
        Ok(Xid {
            code: u32::try_from(data.eventData).unwrap_or(u32::MAX),
            gpu: data.device as usize,
            instance: (instance(data.gpuInstanceId), instance(data.computeInstanceId)),
        })
    }
}

impl Drop for EventSet<'_> {
    fn drop(&mut self) {
        // SAFETY: the set is a live one of this library, and is not used any more.
        unsafe { self.library.nvmlEventSetFree(self.set) };
    }
}

/// The handle of a GPU as a number, which identifies it in events.
pub fn number(gpu: &Device<'_>) -> usize {
    // SAFETY: the handle is only compared, and never used.
    unsafe { gpu.handle() as usize }
}
