//! Opens a store URL: a directory, or one of three clouds with credentials from the environment.

use crate::StoreError;
use crate::address::{Address, Cloud, StoreOptions};
use crate::limits::{
    COMPLETE_WITHIN, CONNECT_WITHIN, REQUEST_WITHIN, RETRIES, RETRY_FOR, RETRY_PAUSE, RETRY_PAUSE_MAX,
};
use crate::local::Local;
use crate::pace::MeteredConnector;
use crate::payload::{PayloadSender, Writer, is_protected};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use object_store::multipart::MultipartStore;
use object_store::path::Path as Key;
use object_store::signer::Signer;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use reqwest::header::{ACCEPT_ENCODING, HeaderMap, HeaderValue};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// The storage behind an address.
pub(crate) enum Backend {
    Local(Local),
    Cloud(Client),
}

/// One client, as the three interfaces that it implements.
#[derive(Clone)]
pub(crate) struct Client {
    pub objects: Arc<dyn ObjectStore>,
    pub parts: Arc<dyn MultipartStore>,
    pub signer: Arc<dyn Signer>,
    /// A second client, which waits longer. It only completes uploads.
    pub completer: Arc<dyn MultipartStore>,
    pub payloads: PayloadSender,
}

impl Client {
    /// Creates the clients. `make` gets the timeout for their requests.
    fn of<T: ObjectStore + MultipartStore + Signer>(
        make: impl Fn(Duration) -> object_store::Result<T>,
    ) -> object_store::Result<Self> {
        let (client, completer) = (Arc::new(make(REQUEST_WITHIN)?), Arc::new(make(COMPLETE_WITHIN)?));
        let payloads = PayloadSender::new(Writer::new(client.clone()));
        Ok(Self { objects: client.clone(), parts: client.clone(), signer: client, completer, payloads })
    }
}

/// Opens `address` with the credentials of `environment`, and returns the prefix of all keys too.
/// Accesses neither the disk nor the network.
pub(crate) fn open(
    address: &Address,
    environment: &[(String, String)],
) -> Result<(Backend, Key), StoreError> {
    let (cloud, bucket, prefix, options) = match address {
        Address::File(path) => return Ok((Backend::Local(Local::new(path)), Key::default())),
        Address::Cloud { cloud, bucket, prefix, options } => (cloud, bucket, prefix, options),
    };
    muster_crypto::install();
    let client = match cloud {
        Cloud::S3 => s3_client(bucket, options, environment),
        Cloud::Google => Client::of(|time| google(bucket, options, environment, time)),
        Cloud::Azure => Client::of(|time| azure(bucket, options, environment, time)),
    };
    let client = client.map_err(|error| {
        let known = if matches!(cloud, Cloud::Google) { unsupported_login(environment) } else { None };
        StoreError::NoClient {
            url: address.to_string(),
            reason: known.unwrap_or_else(|| with_causes(&error)),
        }
    })?;
    Ok((Backend::Cloud(client), Key::from(prefix.as_str())))
}

/// Explains a file with credentials of Google whose type the client does not know.
fn unsupported_login(environment: &[(String, String)]) -> Option<String> {
    const VARIABLES: [&str; 2] = ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT"];
    const TYPES: [&str; 3] =
        ["external_account", "external_account_authorized_user", "impersonated_service_account"];
    environment.iter().filter(|(name, _)| VARIABLES.contains(&name.as_str())).find_map(|(name, path)| {
        let text = std::fs::read_to_string(path).ok()?;
        let kind = text.split('"').find(|word| TYPES.contains(word))?;
        Some(format!(
            "the credentials in {name} have the type `{kind}`, but identity federation and impersonation \
             are not supported; use the key of a service account, or the identity of the instance"
        ))
    })
}

/// Some errors print their cause, and others say only that a builder has failed.
fn with_causes(error: &dyn Error) -> String {
    let text = error.to_string();
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    match causes.last().map(ToString::to_string) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
}

/// The variables `PREFIX_…` as settings of a builder. Variables that the builder does not know
/// belong to other programs and are ignored.
fn settings<'a, K: std::str::FromStr>(
    environment: &'a [(String, String)],
    prefix: &'a str,
) -> impl Iterator<Item = (K, &'a str)> {
    environment.iter().filter(move |(name, _)| name.starts_with(prefix)).filter_map(|(name, value)| {
        let key = name.to_ascii_lowercase().parse().ok()?;
        Some((key, value.as_str()))
    })
}

fn s3_client(
    bucket: &str,
    options: &StoreOptions,
    environment: &[(String, String)],
) -> object_store::Result<Client> {
    let mut client = Client::of(|time| s3(bucket, options, environment, time).build())?;
    let is_set_by_operator = environment.iter().any(|(name, _)| name == "AWS_UNSIGNED_PAYLOAD");
    if !is_set_by_operator && is_protected(options.endpoint.as_deref()) {
        let unsigned =
            s3(bucket, options, environment, REQUEST_WITHIN).with_unsigned_payload(true).build()?;
        client.payloads.unsigned = Some(Writer::new(Arc::new(unsigned)));
    }
    Ok(client)
}

fn s3(
    bucket: &str,
    options: &StoreOptions,
    environment: &[(String, String)],
    time: Duration,
) -> AmazonS3Builder {
    let mut builder = settings(environment, "AWS_")
        .fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
        .with_bucket_name(bucket)
        .with_retry(retries())
        .with_http_connector(MeteredConnector)
        .with_client_options(client(options, time));
    if let Some(region) = &options.region {
        builder = builder.with_region(region);
    }
    let in_path = options.path_style.unwrap_or(true);
    if let Some(endpoint) = &options.endpoint {
        // The builder expects the bucket in the endpoint if the bucket is part of the host name.
        let endpoint = match endpoint.split_once("://") {
            Some((scheme, rest)) if !in_path => format!("{scheme}://{bucket}.{rest}"),
            _ => endpoint.clone(),
        };
        // This key is that of AWS_ENDPOINT_URL_S3, which the builder prefers to any other endpoint.
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    builder.with_virtual_hosted_style_request(!in_path)
}

fn google(
    bucket: &str,
    options: &StoreOptions,
    environment: &[(String, String)],
    time: Duration,
) -> object_store::Result<GoogleCloudStorage> {
    // Otherwise Google unpacks an object with the encoding gzip, and sends neither its length nor ranges.
    let as_stored = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))]);
    let mut builder = settings(environment, "GOOGLE_")
        .fold(GoogleCloudStorageBuilder::new(), |builder, (key, value)| builder.with_config(key, value))
        .with_bucket_name(bucket)
        .with_retry(retries())
        .with_http_connector(MeteredConnector)
        .with_client_options(client(options, time).with_default_headers(as_stored));
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    builder.build()
}

fn azure(
    container: &str,
    options: &StoreOptions,
    environment: &[(String, String)],
    time: Duration,
) -> object_store::Result<MicrosoftAzure> {
    let mut builder = settings(environment, "AZURE_")
        .fold(MicrosoftAzureBuilder::new(), |builder, (key, value)| builder.with_config(key, value))
        .with_container_name(container)
        .with_retry(retries())
        .with_http_connector(MeteredConnector)
        .with_client_options(client(options, time));
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    builder.build()
}

/// Allows clear text only if the endpoint explicitly begins with http://.
fn client(options: &StoreOptions, time: Duration) -> ClientOptions {
    let clear = options.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
    ClientOptions::new()
        .with_allow_http(clear)
        .with_connect_timeout(CONNECT_WITHIN)
        // A body that still arrives is not given up. The timeout of the whole call bounds it.
        .with_timeout_disabled()
        .with_read_timeout(time)
}

fn retries() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig { init_backoff: RETRY_PAUSE, max_backoff: RETRY_PAUSE_MAX, base: 2.0 },
        max_retries: RETRIES,
        retry_timeout: RETRY_FOR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn completion_of_an_upload_may_take_longer_than_other_requests() {
        muster_crypto::install();
        let (options, times) = (StoreOptions::default(), RefCell::new(Vec::new()));
        let client = Client::of(|time| {
            times.borrow_mut().push(time);
            s3("bucket", &options, &[], time).build()
        });
        let client = client.expect("a client");
        assert!(!Arc::ptr_eq(&client.parts, &client.completer));
        assert_eq!(times.into_inner(), [Duration::from_secs(60), Duration::from_secs(600)]);
    }

    #[tokio::test]
    async fn store_endpoint_is_not_replaced_by_a_variable() {
        let environment = [
            ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:2"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "key"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let options = StoreOptions { endpoint: Some("http://127.0.0.1:1".into()), ..StoreOptions::default() };
        let store = crate::Store::open_in("s3://bucket/p", &options, &environment).unwrap();
        let url = store.signed_url("a", false, Duration::from_secs(60)).await.unwrap().unwrap();
        assert_eq!(url.port(), Some(1));
    }

    #[test]
    fn identity_federation_of_google_is_an_error_about_credentials() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), r#"{"type": "external_account"}"#).unwrap();
        let environment = [("GOOGLE_APPLICATION_CREDENTIALS".to_owned(), file.path().display().to_string())];
        let error =
            crate::Store::open_in("gs://bucket/p", &StoreOptions::default(), &environment).unwrap_err();
        assert!(error.to_string().contains("CREDENTIALS have the type `external_account`"), "{error}");
    }
}
