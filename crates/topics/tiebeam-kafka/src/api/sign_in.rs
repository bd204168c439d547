//! Answers the requests with which a client signs in.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_rights::Policy;

use super::audit::Outcome;
use super::request::{ApiError, Request};
use crate::broker::Broker;
use crate::sasl::{Failed, MECHANISMS, Session};

/// The delay after a failed authentication, which slows down password guessing.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// The longest message of SASL, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 * 1024;

impl Request {
    /// Answers a handshake, which chooses the mechanism.
    pub(crate) fn answer_handshake(&self, session: &mut Session) -> Result<Option<Bytes>, ApiError> {
        let asked: SaslHandshakeRequest = self.decode()?;
        let code = if session.is_done() {
            tracing::debug!("SASL handshake refused: the client has signed in already");
            ResponseError::IllegalSaslState.code()
        } else if session.choose(&asked.mechanism) {
            0
        } else {
            tracing::debug!(supported = ?MECHANISMS, "SASL handshake refused: the client asks for another mechanism");
            ResponseError::UnsupportedSaslMechanism.code()
        };
        let mechanisms = MECHANISMS.into_iter().map(StrBytes::from_static_str).collect();
        self.encode(&SaslHandshakeResponse::default().with_error_code(code).with_mechanisms(mechanisms))
    }
}

impl Broker {
    /// Answers a request that carries a message of SASL.
    pub(crate) async fn authenticate(
        &self,
        request: &Request,
        session: &mut Session,
        policy: &Policy,
    ) -> Result<Option<Bytes>, ApiError> {
        let asked = request.decode::<SaslAuthenticateRequest>()?;
        let answer = SaslAuthenticateResponse::default();
        request.encode(&match self.handle_sasl_message(&asked.auth_bytes, session, policy).await {
            Ok(message) => answer.with_auth_bytes(message.into()),
            Err(failed) => answer
                .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                .with_error_message(Some(failed.to_string().into())),
        })
    }

    /// Returns the answer to a message of SASL.
    pub(crate) async fn handle_sasl_message(
        &self,
        message: &[u8],
        session: &mut Session,
        policy: &Policy,
    ) -> Result<Vec<u8>, Failed> {
        // The empty message is valid in no state.
        let message = if message.len() > MESSAGE_BYTES_MAX { &[] } else { message };
        let answer = session.handle_message(&self.users, policy, message).await;
        if let Err(Failed { user }) = &answer {
            let what = user.as_ref().map_or_else(String::new, |user| format!(" as {user}"));
            self.audit(Outcome::Unauthenticated, format!("SaslAuthenticate{what}")).await;
            tiebeam_world::sleep(FAILURE_PAUSE).await;
        }
        answer
    }
}
