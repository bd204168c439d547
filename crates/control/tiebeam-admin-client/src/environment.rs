//! Makes a client from the variables that a node gives to the instances of deployments.

use tiebeam_api::rights::INSTANCE_TOKEN_PREFIX;

use crate::builder::{BuildError, ClientBuilder};
use crate::client::Client;

impl Client {
    /// Creates a client of the node in `TIEBEAM_NODE`, which signs in with `TIEBEAM_TOKEN`. An instance of a deployment
    /// with `rights` has both. Without them, the client asks `127.0.0.1:4000` and sends no token.
    ///
    /// # Errors
    /// Returns [`BuildError`] if a variable can't be used.
    pub fn from_env() -> Result<Self, BuildError> {
        let variable = |name| std::env::var_os(name).unwrap_or_default().to_string_lossy().into_owned();
        builder(&variable("TIEBEAM_NODE"), &variable("TIEBEAM_TOKEN"))?.build()
    }
}

/// An empty variable counts as missing.
fn builder(node: &str, token: &str) -> Result<ClientBuilder, BuildError> {
    let builder = Client::builder(node.parse().map_err(BuildError::NodeVariable)?);
    Ok(match token.trim() {
        "" => builder,
        // The node that has made this token has also set the address, which is on the same machine.
        token if token.starts_with(INSTANCE_TOKEN_PREFIX) => builder.token(token).allow_token_without_tls(),
        token => builder.token(token),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_of_an_instance_goes_unencrypted_to_the_address_in_the_variable() {
        let build = |node, token| builder(node, token).and_then(ClientBuilder::build);

        assert_eq!(build("", "").unwrap().node(), "127.0.0.1:4000");
        assert_eq!(build("http://10.0.0.1:4000/", "tiebeam-instance-1-2-ab").unwrap().node(), "10.0.0.1:4000");
        assert!(matches!(build("http://10.0.0.1:4000/", "tiebeam-user-ab"), Err(BuildError::TokenWithoutTls { .. })));
        assert!(matches!(build("ftp://10.0.0.1", ""), Err(BuildError::NodeVariable(_))));
    }
}
