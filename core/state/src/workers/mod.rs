//! The state of workers, their devices and their pools.

#[cfg(test)]
mod breaker_test;
pub(crate) mod command_key;
#[cfg(test)]
mod device_test;
#[cfg(test)]
mod doubt_test;
#[cfg(test)]
mod fabric_test;
#[cfg(test)]
mod lease_test;
#[cfg(test)]
mod notice_test;
#[cfg(test)]
mod offer_test;
pub(crate) mod repairs;
