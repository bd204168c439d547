use std::net::IpAddr;

use crate::operation::format::{Json, NoContent};
use crate::rights::{
    Acl, Action, CallAcl, Callee, Effect, IssuedToken, NewPassword, Pattern, Quota, ResourceType, UserRole, UserView,
};

crate::operations! {
    tag = "rights";

    /// Lists the users that are stored in the cluster.
    ListUsers: GET "/api/users" -> Json<Vec<UserView>> {
        role: Viewer,
    }

    /// Creates a user, or changes the role or the password of one.
    SetUser: PUT "/api/users/{user}" -> Json<UserView> {
        role: Administrator,
        path {
            /// The name of the user.
            user: String,
        }
        optional {
            /// What the user may do without any ACL. Default: as before, and none for a new user.
            role: UserRole,
        }
        body {
            /// The password with which Kafka's clients sign in. With an empty body it stays as it is.
            password: NewPassword as JsonOrEmpty,
        }
    }

    /// Deletes a user with the password, the tokens and the ACLs that allow something.
    DeleteUser: DELETE "/api/users/{user}" -> NoContent {
        role: Administrator,
        path {
            /// The name of the user.
            user: String,
        }
    }

    /// Gives a user a new token, which replaces the user's others.
    IssueToken: POST "/api/users/{user}/token" -> Json<IssuedToken> {
        role: Administrator,
        path {
            /// The name of the user.
            user: String,
        }
        optional {
            /// Whether the last token stays valid too, so that programs can change over. Default: false.
            keep_last: bool,
        }
    }

    /// Revokes the tokens of a user.
    RevokeTokens: DELETE "/api/users/{user}/token" -> NoContent {
        role: Administrator,
        path {
            /// The name of the user.
            user: String,
        }
    }

    /// Lists the ACLs in the order of their users.
    ListAcls: GET "/api/acls" -> Json<Vec<Acl>> {
        role: Viewer,
        optional {
            /// Only those that name this user.
            user: String,
        }
    }

    /// Adds an ACL, unless it exists.
    AddAcl: PUT "/api/acls" -> Json<Acl> {
        role: Administrator,
        required {
            /// The name of the user, or `*` for all.
            user: String,
            /// The action that the ACL allows or denies, such as `read`, `write` or `all`.
            action: Action,
            /// The type of the resources.
            resource: ResourceType,
            /// The name or the prefix of the resources.
            name: String,
        }
        optional {
            /// How the name is compared. Default: literal.
            pattern: Pattern,
            /// Default: allow.
            effect: Effect,
            /// The address from which the user must connect for the rule to apply. Default: any.
            host: IpAddr,
        }
    }

    /// Removes the ACL that was added with the same parameters.
    RemoveAcl: DELETE "/api/acls" -> Json<Acl> {
        role: Administrator,
        required {
            /// The name of the user, or `*` for all.
            user: String,
            /// The action that the ACL allows or denies, such as `read`, `write` or `all`.
            action: Action,
            /// The type of the resources.
            resource: ResourceType,
            /// The name or the prefix of the resources.
            name: String,
        }
        optional {
            /// How the name is compared. Default: literal.
            pattern: Pattern,
            /// Default: allow.
            effect: Effect,
            /// The address from which the user must connect for the rule to apply. Default: any.
            host: IpAddr,
        }
    }

    /// Lists the ACLs for services, models, durable actors and shared data, in the order of their users.
    ListCallAcls: GET "/api/acls/calls" -> Json<Vec<CallAcl>> {
        role: Viewer,
        optional {
            /// Only those that name this user.
            user: String,
        }
    }

    /// Adds an ACL for services, models, durable actors or shared data, unless it exists.
    AddCallAcl: PUT "/api/acls/calls" -> Json<CallAcl> {
        role: Administrator,
        required {
            /// The name of the user, or `*` for all.
            user: String,
            /// The type of the resources.
            resource: Callee,
            /// The name or the prefix of the resources. A durable actor is named `KIND/KEY`.
            name: String,
        }
        optional {
            /// For an actor `read` or `all`, for shared data `read`, `write` or `all`. Default: calls.
            action: Action,
            /// How the name is compared. Default: literal.
            pattern: Pattern,
            /// Default: allow.
            effect: Effect,
            /// The address from which the user must connect for the rule to apply. Default: any.
            host: IpAddr,
        }
    }

    /// Removes the ACL for calls that was added with the same parameters.
    RemoveCallAcl: DELETE "/api/acls/calls" -> Json<CallAcl> {
        role: Administrator,
        required {
            /// The name of the user, or `*` for all.
            user: String,
            /// The type of the resources.
            resource: Callee,
            /// The name or the prefix of the resources. A durable actor is named `KIND/KEY`.
            name: String,
        }
        optional {
            /// For an actor `read` or `all`, for shared data `read`, `write` or `all`. Default: calls.
            action: Action,
            /// How the name is compared. Default: literal.
            pattern: Pattern,
            /// Default: allow.
            effect: Effect,
            /// The address from which the user must connect for the rule to apply. Default: any.
            host: IpAddr,
        }
    }

    /// Lists the quotas.
    ListQuotas: GET "/api/quotas" -> Json<Vec<Quota>> {
        role: Viewer,
    }

    /// Sets limits of a user, of a client id, or of a user's clients with an id.
    SetQuota: PUT "/api/quotas" -> Json<Quota> {
        role: Administrator,
        optional {
            /// The name of the user, or `*` for each user without a quota.
            user: String,
            /// The `client.id` of Kafka's clients, or `*` for each id without a quota.
            client: String,
            /// The limit of writing, on each node. Default: as before.
            produce_bytes_per_second: u64,
            /// The limit of reading, on each node. Default: as before.
            fetch_bytes_per_second: u64,
        }
    }

    /// Removes a quota.
    DeleteQuota: DELETE "/api/quotas" -> NoContent {
        role: Administrator,
        optional {
            /// The name of the user, or `*`.
            user: String,
            /// The `client.id`, or `*`.
            client: String,
        }
    }
}
