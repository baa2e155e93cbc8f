//! Buckets of users, from which tasks read inputs. They are read with the credentials of the task, or without
//! any. Those of this process are never used, and only its operator chooses the server.

use crate::address::{Address, Cloud, StoreOptions};
use crate::{Store, StoreError};

/// The variables of a task that are used: its key, and the region of the bucket.
const OF_TASK: [&str; 5] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION"];
const OF_GOOGLE: [&str; 1] = ["GOOGLE_SERVICE_ACCOUNT_KEY"];
const ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
const OF_AZURE: [&str; 3] = [ACCOUNT, "AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_SAS_TOKEN"];

impl Store {
    /// Whether the object `s3://bucket/key`, or one below the prefix `s3://bucket/key/`, belongs to this store.
    #[must_use]
    pub fn contains_url(&self, url: &str) -> bool {
        let own = Address::parse(self.url()).map(|address| address.place_of(""));
        own.is_ok_and(|own| {
            let own = own.to_string_lossy();
            url.starts_with(&*own) || (url.ends_with('/') && own.starts_with(url))
        })
    }

    /// Opens a bucket for a task with these variables and secrets. Does not access the network.
    ///
    /// # Errors
    /// [`StoreError::BadUrl`], also for half of a key or an invalid region.
    pub fn open_foreign(&self, url: &str, of_task: &[(String, String)]) -> Result<Self, StoreError> {
        // The variable of this process names the server. Default: that of the cluster's store, else the cloud.
        let (cloud, endpoint, settings) = match url.get(..2) {
            Some("gs") => (Cloud::Google, "STORAGE_EMULATOR_HOST", Ok(google_settings(of_task))),
            Some("az") => (Cloud::Azure, "AZURE_STORAGE_ENDPOINT", azure_settings(of_task)),
            _ => (Cloud::S3, "AWS_ENDPOINT_URL", settings(of_task)),
        };
        let is_other_account = cloud == Cloud::Azure
            && value(of_task, ACCOUNT).is_some_and(|it| own_value(ACCOUNT).as_deref() != Some(it));
        let mut options = match Address::parse(self.url())? {
            Address::Cloud { cloud: own, options, .. } if own == cloud && !is_other_account => options,
            _ => StoreOptions::default(),
        };
        // Otherwise the key of a service account could name a server.
        let google = (cloud == Cloud::Google).then(|| "https://storage.googleapis.com".to_owned());
        options.endpoint = own_value(endpoint).or(options.endpoint).or(google);
        let mut settings = settings.map_err(|reason| StoreError::bad_url(url, reason))?;
        if let Some(at) = settings.iter().position(|(name, _)| name == "AWS_REGION") {
            options.region = Some(settings.remove(at).1);
        }
        Self::open_in(url, &options, &settings)
    }
}

/// The variables of a task that are used for a bucket.
pub(crate) fn variables(url: &str) -> &'static [&'static str] {
    match url.get(..2) {
        Some("gs") => &OF_GOOGLE,
        Some("az") => &OF_AZURE,
        _ => &OF_TASK,
    }
}

pub(crate) fn value<'a>(of_task: &'a [(String, String)], name: &str) -> Option<&'a str> {
    of_task.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.trim())
}

pub(crate) fn own_value(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

/// The first of these keys that the task has, or else the setting for requests without a signature.
fn key_or(of_task: &[(String, String)], keys: &[&str], unsigned: &str) -> (String, String) {
    let key = keys.iter().find_map(|name| Some((*name, value(of_task, name)?)));
    let (name, value) = key.unwrap_or((unsigned, "true"));
    (name.to_owned(), value.to_owned())
}

fn google_settings(of_task: &[(String, String)]) -> Vec<(String, String)> {
    vec![key_or(of_task, &OF_GOOGLE, "GOOGLE_SKIP_SIGNATURE")]
}

fn azure_settings(of_task: &[(String, String)]) -> Result<Vec<(String, String)>, &'static str> {
    // The account becomes a part of the host name.
    let account = value(of_task, ACCOUNT).map(str::to_owned).or_else(|| own_value(ACCOUNT));
    let account = account.filter(|it| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let account = account.ok_or("the task names no valid storage account")?;
    Ok(vec![(ACCOUNT.to_owned(), account), key_or(of_task, &OF_AZURE[1..], "AZURE_SKIP_SIGNATURE")])
}

/// The settings of the client. Without a key, requests are not signed, so that the client does not look for
/// the credentials of the machine.
fn settings(of_task: &[(String, String)]) -> Result<Vec<(String, String)>, &'static str> {
    let value = |name: &str| match name {
        "AWS_REGION" => value(of_task, name).or_else(|| value(of_task, "AWS_DEFAULT_REGION")),
        "AWS_DEFAULT_REGION" => None,
        _ => value(of_task, name),
    };
    // The region becomes a part of the host name, and the key a part of a header.
    if value("AWS_REGION").is_some_and(|text| !text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')) {
        return Err("AWS_REGION or AWS_DEFAULT_REGION of the task is not the name of a region");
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
        assert_eq!(
            names(&[("AWS_DEFAULT_REGION", "a")]).expect("valid"),
            ["AWS_REGION", "AWS_SKIP_SIGNATURE"]
        );
        assert!(names(&key[..1]).is_err() && names(&[("AWS_REGION", "a.b/")]).is_err());
    }

    #[test]
    fn store_contains_the_urls_below_its_prefix() {
        let store =
            Store::open_in("s3://ours/muster", &StoreOptions::default(), &settings(&[]).expect("valid"));
        let store = store.expect("a store");
        let urls = ["s3://ours/muster/blobs/a", "s3://ours/muster-data/a", "s3://theirs/muster/a"];
        assert_eq!(urls.map(|url| store.contains_url(url)), [true, false, false]);
        assert!(store.contains_url("s3://ours/") && !store.contains_url("s3://ours/must"));
    }
}
