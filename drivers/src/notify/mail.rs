//! E-mail through the operator's SMTP server.

use super::{SEND_WITHIN, SendError};
use mail_send::SmtpClientBuilder;
use mail_send::mail_builder::MessageBuilder;
use mail_send::smtp::message::Message;
use serde::Deserialize;

/// How the connection to the server is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    /// The server must offer STARTTLS.
    #[default]
    Starttls,
    /// TLS from the first byte.
    Tls,
    None,
}

/// An SMTP server.
pub struct MailServer {
    pub host: String,
    pub port: u16,
    pub tls: MailTls,
    /// User and password.
    pub login: Option<(String, String)>,
}

/// A message in plain text. The addresses are checked, and the subject is one line.
#[derive(Debug, Clone)]
pub struct Mail {
    /// Equal for all tries, as in `id@host`.
    pub id: String,
    pub from: String,
    pub to: String,
    pub subject: String,
    pub text: String,
}

impl MailServer {
    /// Passes a message to the server.
    ///
    /// # Errors
    /// The server is unreachable or does not accept the message.
    pub async fn send(self, mail: Mail) -> Result<(), SendError> {
        let body = MessageBuilder::new()
            .message_id(mail.id)
            .from(mail.from.clone())
            .to(mail.to.clone())
            .subject(mail.subject)
            .text_body(mail.text)
            .write_to_vec()
            .map_err(|error| SendError::lasting(error.to_string()))?;
        let message = Message::empty().from(mail.from).to(mail.to).body(body);
        muster_crypto::install();
        let client = SmtpClientBuilder::new(self.host, self.port).map_err(SendError::passing)?;
        let mut client = client.implicit_tls(self.tls == MailTls::Tls).timeout(SEND_WITHIN);
        if let Some(login) = self.login {
            client = client.credentials(login);
        }
        let sent = tokio::time::timeout(SEND_WITHIN, transfer(client, self.tls, message)).await;
        sent.unwrap_or(Err(mail_send::Error::Timeout)).map_err(|error| {
            let reason = format!("the SMTP server has not accepted the mail: {error}");
            match error {
                // The recipient or the message is refused.
                mail_send::Error::UnexpectedReply(reply) if (550..=553).contains(&reply.code) => {
                    SendError::lasting(reason)
                }
                _ => SendError::passing(reason),
            }
        })
    }
}

async fn transfer(
    client: SmtpClientBuilder<String>,
    tls: MailTls,
    message: Message<'static>,
) -> mail_send::Result<()> {
    // The server has accepted the message before the QUIT.
    if tls == MailTls::None {
        let mut connection = client.connect_plain().await?;
        connection.send(message).await?;
        let _ = connection.quit().await;
    } else {
        let mut connection = client.connect().await?;
        connection.send(message).await?;
        let _ = connection.quit().await;
    }
    Ok(())
}
