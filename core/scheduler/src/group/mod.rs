//! Groups: the turn in which all indices get their workers or none does. A replacement in a running group is
//! placed as any other index.

#[cfg(test)]
mod blame_test;
#[cfg(test)]
mod closeness_test;
pub(crate) mod deadlock;
#[cfg(test)]
pub(crate) mod group_test;
#[cfg(test)]
mod harm_test;
pub(crate) mod known;
#[cfg(test)]
mod outlook_test;
mod peers;
#[cfg(test)]
mod segments_test;
#[cfg(test)]
mod shield_test;
pub(crate) mod turn;
