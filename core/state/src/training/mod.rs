//! What the state knows about trainings.

mod copies;
#[cfg(test)]
mod copies_test;
#[cfg(test)]
mod setback_test;
