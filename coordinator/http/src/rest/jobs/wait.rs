//! The parameter `wait` of calls that answer later: a number of seconds, such as `30s`.

use crate::rest::problem::Problem;
use std::time::Duration;

/// Parses the parameter. Without one, the call answers at once.
///
/// # Errors
/// The text is not a number of seconds up to `max`.
pub fn parse(text: Option<&str>, max: Duration) -> Result<Duration, Problem> {
    let Some(text) = text else { return Ok(Duration::ZERO) };
    // As many digits as the pattern in the OpenAPI document allows.
    let digits_max = max.as_secs().to_string().len();
    let seconds = text.strip_suffix('s').filter(|digits| (1..=digits_max).contains(&digits.len()));
    let seconds = seconds.filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
    let wait = seconds.and_then(|digits| digits.parse().ok()).map(Duration::from_secs);
    wait.filter(|wait| *wait <= max).ok_or_else(|| Problem::bad_request(fault(text, max.as_secs())))
}

fn fault(text: &str, max: u64) -> String {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number(text) {
        let seconds = text.parse().unwrap_or(max).min(max);
        return format!("wait: {text:?} has no unit: write {seconds}s (at most {max}s)");
    }
    if text.strip_suffix('s').is_some_and(is_number) {
        return format!("wait: {text:?} is too long: write at most {max}s");
    }
    format!("wait: {text:?} is not a number of seconds: write {max}s or less")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_is_a_limited_number_of_seconds() {
        let (minute, five) = (Duration::from_secs(60), Duration::from_secs(300));
        assert_eq!(parse(Some("30s"), minute).expect("a wait"), Duration::from_secs(30));
        assert_eq!(parse(Some("300s"), five).expect("a wait"), five);
        assert_eq!(parse(None, minute).expect("none"), Duration::ZERO);
        assert!(["61s", "060s", "soon", "1", "+1s", "s"].iter().all(|bad| parse(Some(bad), minute).is_err()));
        assert!(["301s", "1000s", "5m"].iter().all(|bad| parse(Some(bad), five).is_err()));
        assert_eq!(fault("10", 300), "wait: \"10\" has no unit: write 10s (at most 300s)");
        assert_eq!(fault("301s", 300), "wait: \"301s\" is too long: write at most 300s");
        assert_eq!(fault("5m", 300), "wait: \"5m\" is not a number of seconds: write 300s or less");
    }
}
