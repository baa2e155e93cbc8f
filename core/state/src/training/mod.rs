//! What the state knows about trainings.

mod copies;
#[cfg(test)]
mod copies_test;
#[cfg(test)]
mod grade_test;
pub(crate) mod groups;
#[cfg(test)]
mod groups_test;
mod heirs;
#[cfg(test)]
mod setback_test;
