//! Describes and changes the passwords of users (KIP-554).

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_rights::{Credential, Mechanism, RightsError, User};

use super::failure::{Failure, code_and_message};
use crate::broker::Broker;

/// The code of a mechanism, and its new password; none deletes it.
type Change<'a> = (i8, Option<&'a ScramCredentialUpsertion>);

const fn mechanism_code(mechanism: Mechanism) -> i8 {
    match mechanism {
        Mechanism::Sha256 => 1,
        Mechanism::Sha512 => 2,
    }
}

impl Broker {
    pub(crate) async fn describe_credentials(
        &self,
        request: DescribeUserScramCredentialsRequest,
    ) -> DescribeUserScramCredentialsResponse {
        let policy = self.rights.latest_policy().await.map_err(Failure::from);
        let (code, message) = code_and_message(&policy);
        let answer = DescribeUserScramCredentialsResponse::default().with_error_code(code).with_error_message(message);
        let Ok(policy) = policy else { return answer };

        let mut mentions: BTreeMap<StrBytes, usize> = BTreeMap::new();
        for user in request.users.into_iter().flatten() {
            *mentions.entry(user.name).or_default() += 1;
        }
        if mentions.is_empty() {
            let users = policy.users().filter(|(_, user)| !user.credentials().is_empty());
            mentions.extend(users.map(|(name, _)| (name.to_owned().into(), 1)));
        }

        let results = mentions.into_iter().map(|(name, mentions)| {
            let found = match policy.user(&name).map(User::credentials).unwrap_or_default() {
                _ if mentions > 1 => Err(Failure::new(ResponseError::DuplicateResource, "user is named twice")),
                [] => Err(RightsError::NotFound(format!("password of user {name:?}")).into()),
                credentials => Ok(credentials),
            };

            let (code, message) = code_and_message(&found);
            let infos = found.unwrap_or_default().iter().map(|credential| {
                let info = CredentialInfo::default().with_mechanism(mechanism_code(credential.mechanism));
                info.with_iterations(credential.iterations.get() as i32)
            });
            let result = DescribeUserScramCredentialsResult::default().with_user(name).with_error_code(code);
            result.with_error_message(message).with_credential_infos(infos.collect())
        });
        answer.with_results(results.collect())
    }

    pub(crate) async fn alter_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let mut of_users: BTreeMap<&StrBytes, Vec<Change<'_>>> = BTreeMap::new();
        for deletion in &request.deletions {
            of_users.entry(&deletion.name).or_default().push((deletion.mechanism, None));
        }
        for upsertion in &request.upsertions {
            of_users.entry(&upsertion.name).or_default().push((upsertion.mechanism, Some(upsertion)));
        }

        let mut results = Vec::new();
        for (name, changes) in of_users {
            let (code, message) = code_and_message(&self.change_credentials(name, &changes).await);
            let result = AlterUserScramCredentialsResult::default().with_user(name.clone());
            results.push(result.with_error_code(code).with_error_message(message));
        }
        AlterUserScramCredentialsResponse::default().with_results(results)
    }

    /// Makes all changes of one user, or none.
    async fn change_credentials(&self, name: &str, changes: &[Change<'_>]) -> Result<(), Failure> {
        let unacceptable = |error| match error {
            RightsError::Invalid(reason) => Failure::new(ResponseError::UnacceptableCredential, reason),
            other => other.into(),
        };

        let mut checked: Vec<(Mechanism, Option<Credential>)> = Vec::new();
        for (code, new) in changes {
            let Some(mechanism) = Mechanism::ALL.into_iter().find(|known| mechanism_code(*known) == *code) else {
                let reason = format!("mechanism {code} is unknown, expected SCRAM-SHA-256 or SCRAM-SHA-512");
                return Err(Failure::new(ResponseError::UnsupportedSaslMechanism, reason));
            };
            if checked.iter().any(|(before, _)| *before == mechanism) {
                let reason = format!("password for {} is changed twice", mechanism.name());
                return Err(Failure::new(ResponseError::DuplicateResource, reason));
            }

            let credential = new.map(|new| {
                Credential::from_salted(
                    mechanism,
                    &new.salted_password,
                    &new.salt,
                    new.iterations.try_into().unwrap_or(0),
                )
            });
            checked.push((mechanism, credential.transpose().map_err(unacceptable)?));
        }

        let change = |stored: &mut Option<User>| {
            let user = stored.get_or_insert_default();
            for (mechanism, credential) in &checked {
                let missing = || RightsError::NotFound(format!("password of user {name:?} for {}", mechanism.name()));
                match credential {
                    Some(credential) => user.set_credential(credential.clone()),
                    None => drop(user.remove_credential(*mechanism).ok_or_else(missing)?),
                }
            }
            // For Kafka's clients a user exists as long as a password does.
            stored.take_if(|user| *user == User::default());
            Ok(())
        };
        self.rights.change_user(name, change).await.map_err(unacceptable)
    }
}
