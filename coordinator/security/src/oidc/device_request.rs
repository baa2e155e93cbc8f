//! The request that begins a device login. Providers demand parameters that others refuse, and do not publish
//! which. So the request starts as in RFC 8628, and follows what a refusal names.

use super::attempt::Attempt;

/// Begins a code that has the secret of an [`Attempt`] before the code of the provider.
const WITH_SECRET: &str = "muster-pkce.";

/// The parameters in which providers differ.
pub struct DeviceRequest {
    /// Whether the form has `client_id` also beside HTTP Basic. Some providers read the client only there.
    names_client: bool,
    /// The source of a challenge (PKCE, RFC 7636). `None` unless the provider demands one.
    attempt: Option<Attempt>,
}

impl DeviceRequest {
    pub fn first() -> Self {
        Self { names_client: true, attempt: None }
    }

    /// The request after a refusal with this description. `None` if no other one would succeed.
    pub fn after(self, description: &str) -> Option<Self> {
        // Keycloak, if its client requires PKCE.
        if self.attempt.is_none() && description.contains("code_challenge") {
            return Some(Self { attempt: Some(Attempt::new()), ..self });
        }
        // Okta, if its client has a secret.
        if self.names_client && description.contains("multiple client credentials") {
            return Some(Self { names_client: false, ..self });
        }
        None
    }

    pub fn fields(&self, client_id: &str, scopes: &[String]) -> Vec<(&'static str, String)> {
        let mut fields = Vec::new();
        if self.names_client {
            fields.push(("client_id", client_id.to_owned()));
        }
        fields.push(("scope", scopes.join(" ")));
        if let Some(attempt) = &self.attempt {
            fields.push(("code_challenge", attempt.challenge()));
            fields.push(("code_challenge_method", "S256".to_owned()));
        }
        fields
    }

    /// The code that the client keeps. It has all that any member needs to finish the login.
    pub fn code_for_client(&self, of_provider: String) -> String {
        match &self.attempt {
            Some(attempt) => format!("{WITH_SECRET}{}.{of_provider}", attempt.secret()),
            None => of_provider,
        }
    }
}

/// The parts of the code of a client.
pub struct DeviceCode<'a> {
    pub of_provider: &'a str,
    pub attempt: Option<Attempt>,
}

impl<'a> DeviceCode<'a> {
    pub fn parse(code: &'a str) -> Self {
        match code.strip_prefix(WITH_SECRET).and_then(|rest| rest.split_once('.')) {
            Some((secret, of_provider)) => Self { of_provider, attempt: Attempt::of(secret) },
            None => Self { of_provider: code, attempt: None },
        }
    }
}
