//! Buckets of users, from which tasks read inputs. They are read with the credentials of the task, or without
//! any. Those of this process are never used, and only its operator chooses the server.

use crate::address::{Address, Cloud, StoreOptions};
use crate::{Store, StoreError};

/// The variables of a task that are used: its key, and the region of the bucket.
const OF_TASK: [&str; 4] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION"];
/// The variable of this process that names the server. Default: that of the cluster's store, else AWS.
const ENDPOINT: &str = "AWS_ENDPOINT_URL";

impl Store {
    /// Whether the object `s3://bucket/key` belongs to this store.
    #[must_use]
    pub fn contains_url(&self, url: &str) -> bool {
        let own = Address::parse(self.url()).map(|address| address.place_of(""));
        own.is_ok_and(|own| url.starts_with(&*own.to_string_lossy()))
    }

    /// Opens an S3 bucket for a task with these variables and secrets. Does not access the network.
    ///
    /// # Errors
    /// [`StoreError::BadUrl`], also for half of a key or an invalid region.
    pub fn open_foreign(&self, bucket: &str, of_task: &[(String, String)]) -> Result<Self, StoreError> {
        let url = format!("s3://{bucket}");
        let mut options = match Address::parse(self.url())? {
            Address::Cloud { cloud: Cloud::S3, options, .. } => options,
            _ => StoreOptions::default(),
        };
        options.endpoint = std::env::var(ENDPOINT).ok().filter(|text| !text.is_empty()).or(options.endpoint);
        let mut settings = settings(of_task).map_err(|reason| StoreError::bad_url(&url, reason))?;
        if let Some(at) = settings.iter().position(|(name, _)| name == "AWS_REGION") {
            options.region = Some(settings.remove(at).1);
        }
        Self::open_in(&url, &options, &settings)
    }
}

/// The settings of the client. Without a key, requests are not signed, so that the client does not look for
/// the credentials of the machine.
fn settings(of_task: &[(String, String)]) -> Result<Vec<(String, String)>, &'static str> {
    let value = |name: &str| of_task.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.trim());
    // The region becomes a part of the host name, and the key a part of a header.
    if value("AWS_REGION").is_some_and(|text| !text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')) {
        return Err("AWS_REGION of the task is not the name of a region");
    }
    if OF_TASK.iter().filter_map(|name| value(name)).any(|text| !text.bytes().all(|b| b.is_ascii_graphic())) {
        return Err("the AWS key of the task has blanks or characters that are not ASCII");
    }
    let mut settings: Vec<(String, String)> =
        OF_TASK.iter().filter_map(|name| Some(((*name).to_owned(), value(name)?.to_owned()))).collect();
    match (value("AWS_ACCESS_KEY_ID"), value("AWS_SECRET_ACCESS_KEY")) {
        (Some(_), Some(_)) => {}
        (None, None) => settings.push(("AWS_SKIP_SIGNATURE".to_owned(), "true".to_owned())),
        _ => return Err("the task needs both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither"),
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(of_task: &[(&str, &str)]) -> Result<Vec<String>, &'static str> {
        let of_task: Vec<_> = of_task.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Ok(settings(&of_task)?.into_iter().map(|(name, _)| name).collect())
    }

    #[test]
    fn foreign_bucket_is_read_with_the_key_of_the_task_or_unsigned() {
        let ignored = [("AWS_ENDPOINT_URL", "x"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "x")];
        assert_eq!(names(&ignored).expect("valid"), ["AWS_SKIP_SIGNATURE"]);
        let key = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b\n")];
        assert_eq!(names(&key).expect("valid"), ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]);
        assert!(names(&key[..1]).is_err() && names(&[("AWS_REGION", "a.b/")]).is_err());
    }

    #[test]
    fn store_contains_the_urls_below_its_prefix() {
        let store =
            Store::open_in("s3://ours/muster", &StoreOptions::default(), &settings(&[]).expect("valid"));
        let store = store.expect("a store");
        let urls = ["s3://ours/muster/blobs/a", "s3://ours/muster-data/a", "s3://theirs/muster/a"];
        assert_eq!(urls.map(|url| store.contains_url(url)), [true, false, false]);
    }
}
