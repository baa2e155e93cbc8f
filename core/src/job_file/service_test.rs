//! Tests of the fields `service` and `deploy`.
