//! The URLs that `store.url` accepts, and the settings that supplement them.
//!
//! Joining members and workers must learn how to reach the store, so the settings are part of the
//! URL's query: `s3://bucket/prefix?endpoint=http://10.0.0.9:9000`. Credentials are never part of
//! the URL.

use crate::StoreError;
use crate::error::URL_FORMS;
use muster_model::values::duration::Millis;
use serde::Deserialize;
use std::fmt;
use std::path::PathBuf;
use url::Url;

/// Connection settings that differ from the defaults of a cloud.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoreOptions {
    /// `https://host:port`, or `http://…` for clear text, which is not allowed otherwise. Default:
    /// the cloud's own endpoint.
    pub endpoint: Option<String>,
    /// Only for `s3://`. Default: AWS_REGION, AWS_DEFAULT_REGION, else us-east-1.
    pub region: Option<String>,
    /// Only for `s3://`: the bucket is part of the path (true, the default) or of the host name.
    pub path_style: Option<bool>,
}

/// The section `[store]` of a daemon's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoreConfig {
    /// `file:///absolute/path`, `s3://bucket/prefix`, `gs://bucket/prefix` or
    /// `az://container/prefix`. Default: the URL that the cluster sends when this machine joins.
    pub url: Option<String>,
    /// The endpoint of a store that is not the cloud's own, for example `http://10.0.0.9:9000`.
    /// Default: the cloud's own endpoint.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket. Default: AWS_REGION, AWS_DEFAULT_REGION, else us-east-1.
    pub region: Option<String>,
    /// Only for S3: the bucket is part of the path (true) or of the host name (false). Default:
    /// true.
    pub path_style: Option<bool>,
    /// The age at which the leader deletes output, job directories and artifacts that no job needs.
    /// Default: they are kept. Workers ignore it.
    pub keep: Option<Millis>,
}

impl StoreConfig {
    /// The URL with the settings in its query. `None` if no URL is set.
    ///
    /// # Errors
    /// [`StoreError::BadUrl`], also if the kind of store does not support a setting.
    pub fn address(&self) -> Result<Option<String>, StoreError> {
        let options = StoreOptions {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            path_style: self.path_style,
        };
        match &self.url {
            Some(url) => Ok(Some(Address::parse(url)?.with(&options)?.to_string())),
            None if options == StoreOptions::default() => Ok(None),
            None => Err(StoreError::bad_url("", "store.endpoint, region and path_style need a store.url")),
        }
    }
}

/// The cloud whose protocol the store uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cloud {
    S3,
    Google,
    Azure,
}

impl Cloud {
    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }
}

/// A parsed store URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    File(PathBuf),
    /// A bucket. Azure calls it a container.
    Cloud {
        cloud: Cloud,
        bucket: String,
        /// Without leading and trailing slashes. Empty if there is no prefix.
        prefix: String,
        options: StoreOptions,
    },
}

impl Address {
    pub(crate) fn parse(text: &str) -> Result<Self, StoreError> {
        if let Some(path) = text.strip_prefix("file://") {
            return if path.starts_with('/') {
                Ok(Self::File(path.into()))
            } else {
                Err(StoreError::bad_url(text, "the path of a directory begins with a slash"))
            };
        }
        // A text that is not a URL may be anything, even a secret, so the error does not repeat it.
        let url = Url::parse(text).map_err(|_| StoreError::bad_url("", URL_FORMS))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(StoreError::bad_url("", "credentials come from the environment, never from the URL"));
        }
        let bad = |reason: &str| StoreError::bad_url(text, reason);
        let cloud = match url.scheme() {
            "s3" => Cloud::S3,
            "gs" => Cloud::Google,
            "az" => Cloud::Azure,
            _ => return Err(bad(URL_FORMS)),
        };
        let bucket = url.host_str().unwrap_or_default().to_owned();
        if bucket.is_empty() || url.port().is_some() || url.fragment().is_some() {
            return Err(bad(URL_FORMS));
        }
        let prefix = percent_encoding::percent_decode_str(url.path().trim_matches('/'));
        let prefix = prefix.decode_utf8().map_err(|_| bad("its path is not UTF-8"))?.into_owned();
        if prefix.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(bad("a prefix has no `.` or `..`"));
        }
        let mut options = StoreOptions::default();
        for (key, value) in url.query_pairs() {
            match &*key {
                "endpoint" => options.endpoint = Some(value.into_owned()),
                "region" => options.region = Some(value.into_owned()),
                "path_style" => {
                    let known = value.parse().map_err(|_| bad("path_style is true or false"))?;
                    options.path_style = Some(known);
                }
                _ => return Err(bad("its query may have endpoint, region and path_style")),
            }
        }
        Self::Cloud { cloud, bucket, prefix, options: StoreOptions::default() }.with(&options)
    }

    /// The place of an object for people: a path, or a URL without settings.
    pub(crate) fn place_of(&self, key: &str) -> PathBuf {
        match self {
            Self::File(path) => path.join(key),
            Self::Cloud { cloud, bucket, prefix, .. } => {
                let folder = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
                format!("{}://{bucket}/{folder}{key}", cloud.scheme()).into()
            }
        }
    }

    /// Replaces the settings of the URL by those that `options` contains.
    pub(crate) fn with(mut self, options: &StoreOptions) -> Result<Self, StoreError> {
        let told = self.to_string();
        let bad = |reason: &str| Err(StoreError::bad_url(&told, reason));
        let Self::Cloud { cloud, options: own, .. } = &mut self else {
            return if *options == StoreOptions::default() {
                Ok(self)
            } else {
                bad("a directory has no endpoint, region or path_style")
            };
        };
        if *cloud != Cloud::S3 && (options.region.is_some() || options.path_style.is_some()) {
            return bad("only s3:// has region and path_style");
        }
        if let Some(endpoint) = &options.endpoint {
            let sound = Url::parse(endpoint).is_ok_and(|url| {
                matches!(url.scheme(), "http" | "https")
                    && url.has_host()
                    && url.username().is_empty()
                    && url.password().is_none()
                    && url.query().is_none()
            });
            if !sound {
                return bad("its endpoint is no http://host:port or https://host:port");
            }
        }
        for (own, new) in [(&mut own.endpoint, &options.endpoint), (&mut own.region, &options.region)] {
            if let Some(new) = new {
                *own = Some(new.clone());
            }
        }
        own.path_style = options.path_style.or(own.path_style);
        Ok(self)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cloud, bucket, prefix, options) = match self {
            Self::File(path) => return write!(f, "file://{}", path.display()),
            Self::Cloud { cloud, bucket, prefix, options } => (cloud, bucket, prefix, options),
        };
        write!(f, "{}://{bucket}", cloud.scheme())?;
        if !prefix.is_empty() {
            let encoded = percent_encoding::utf8_percent_encode(prefix, ESCAPED);
            write!(f, "/{encoded}")?;
        }
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        let path_style = options.path_style.map(|known| known.to_string());
        let all = [("endpoint", &options.endpoint), ("region", &options.region), ("path_style", &path_style)];
        for (key, value) in all {
            if let Some(value) = value {
                query.append_pair(key, value);
            }
        }
        match query.finish() {
            query if query.is_empty() => Ok(()),
            query => write!(f, "?{query}"),
        }
    }
}

/// Characters that end a path or begin an escape.
const ESCAPED: &percent_encoding::AsciiSet =
    &percent_encoding::CONTROLS.add(b' ').add(b'%').add(b'?').add(b'#').add(b'"').add(b'<').add(b'>');

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> String {
        match Address::parse(text) {
            Ok(address) => address.to_string(),
            Err(error) => format!("error: {error}"),
        }
    }

    #[test]
    fn valid_store_url_round_trips() {
        for url in [
            "file:///a b/c",
            "s3://bucket",
            "s3://bucket/a/b",
            "s3://bucket/a%20b",
            "gs://my_bucket/p",
            "az://container/p?endpoint=http%3A%2F%2F127.0.0.1%3A10000%2Faccount",
            "s3://b?endpoint=https%3A%2F%2Fminio%3A9000&region=eu-west-1&path_style=false",
        ] {
            assert_eq!(parse(url), url);
        }
        assert_eq!(parse("s3://bucket/a/"), "s3://bucket/a");
    }

    #[test]
    fn invalid_store_url_reports_reason_without_secrets() {
        for (url, reason) in [
            ("", "write file:///"),
            ("/path", "write file:///"),
            ("http://host/", "write file:///"),
            ("file://relative", "begins with a slash"),
            ("s3:///prefix", "write file:///"),
            ("s3://bucket/../x?endpoint=ftp://x", "no http://"),
            ("s3://bucket?colour=red", "may have endpoint"),
            ("s3://bucket?endpoint=10.0.0.1:9000", "no http://"),
            ("s3://bucket?path_style=maybe", "true or false"),
            ("gs://bucket?region=eu", "only s3://"),
            ("s3://KEY:SECRET@bucket/p", "never from the URL"),
            ("s3://bucket?endpoint=http://KEY:SECRET@host", "no http://"),
        ] {
            let said = parse(url);
            assert!(said.starts_with("error: ") && said.contains(reason), "{url}: {said}");
        }
        assert!(!parse("s3://KEY:SECRET@bucket/p").contains("SECRET"));
    }

    #[test]
    fn invalid_store_url_lists_the_forms_once() {
        for url in ["/path", "ftp://host/x", "file://relative"] {
            let error = Address::parse(url).map(drop).unwrap_err();
            let text = format!("{error}; {}", error.hint());
            assert_eq!(text.matches("s3://bucket/prefix").count(), 1, "{text}");
        }
    }

    #[test]
    fn store_settings_override_url_query() {
        let config = StoreConfig {
            url: Some("s3://b/p?endpoint=http://old:1&region=eu".to_owned()),
            endpoint: Some("http://new:2".to_owned()),
            ..StoreConfig::default()
        };
        let told = config.address().unwrap();
        assert_eq!(told.as_deref(), Some("s3://b/p?endpoint=http%3A%2F%2Fnew%3A2&region=eu"));
        let file = StoreConfig { url: Some("file:///x".to_owned()), ..config.clone() };
        assert!(file.address().is_err(), "a directory has no endpoint");
        assert!(StoreConfig { url: None, ..config }.address().is_err());
        assert_eq!(StoreConfig::default().address().unwrap(), None);
    }
}
