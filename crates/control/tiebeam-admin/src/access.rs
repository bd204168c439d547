//! Decides which requests are allowed.
//!
//! | Sender | Allowed |
//! |---|---|
//! | a program on this machine unless the rules distrust it, or an administrator with a certificate ([`Remote`](crate::Remote)) | everything |
//! | somebody with a token, or with a user's certificate | what the role allows ([`AccessRole`]), and what ACLs add |
//! | an instance of a deployment with its token, also on this machine | the rights in the deployment's file |
//! | anyone else who reaches the HTTP address, also through a reverse proxy or a task of a workflow | the dashboard's first page, health, metrics, the cluster's state |
//! | a page of another site, in a browser of any of the above | health, and links to pages |
//!
//! Browsers send requests on behalf of any page that they show, so a request from this machine isn't trusted if it
//! names another site as its origin. The same applies if it addresses this node by a name that another site's DNS may
//! have bound to this address (DNS rebinding). A link opens a page in a window of its own, which the other site can't
//! read, and no page changes anything when it is opened.

pub(crate) mod adapter;
mod audit;
mod caller;
mod calls;
pub(crate) mod limited;
mod origin;
mod revocable;
mod rules;
mod sdk;
mod signature;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use futures::future::{BoxFuture, select};
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_api::Role;
use tiebeam_api::operation::Audit;
use tiebeam_api::rights::INSTANCE_TOKEN_PREFIX;
use tiebeam_rights::{Permissions, Policy, Rights, TOKEN_PREFIX};

use self::adapter::ReadOnly;
pub(crate) use self::audit::AuditLog;
pub use self::caller::Caller;
pub use self::calls::{CallRefused, CallRights, RightsChange, ServiceAccess, is_from_other_site};
pub(crate) use self::origin::HostNames;
use self::origin::{
    check_local, forwarding_header, header_text, is_cross_origin, is_from_loopback, is_top_level_link, without_port,
};
use self::revocable::RevocableBody;
pub use self::rules::{
    AccessControl, AccessRole, AccessRuleError, AccessRules, Account, Network, signing_token_entry, token_entry,
};
pub use self::sdk::TARGET_PREFIX;
pub(crate) use self::sdk::adapt as adapt_to_sdks;
use self::signature::Signature;
use crate::chain::Chain;
use crate::problem::{Problem, refused};
use crate::rate_limit::{self, RateLimits};

/// The cookie with which a browser that signed in sends its token.
pub const COOKIE: &str = "tiebeam-token";

/// The number of wrong tokens that an address may send in a minute. The node ignores further ones, so that tokens can't
/// be guessed by brute force.
const WRONG_TOKENS_MAX: u32 = 20;

/// How long a request with a token waits until a node that has just started has read the cluster's users.
const RIGHTS_TIMEOUT: Duration = Duration::from_secs(3);

const RIGHTS_UNKNOWN: &str = "this node hasn't read the cluster's users yet, since it reaches no majority of the voters; \
                              hint: tokens in its configuration work";

const INSTANCE_ENDED: &str = "token is wrong, or the instance that has got it has ended; hint: tiebeam deploy status";

/// The paths whose answers come from services and models.
const CALL_PREFIXES: [&str; 2] = ["/services/", "/v1/"];

const NO_LOCAL_TRUST: &str = "programs on this machine must sign in, since https.trust_local is false; hint: use --token, \
                              or --to with an administrator's certificate";

const NO_TRUST_OF_EDGE: &str = "this request came through a confined edge, which gives its programs no rights; hint: \
                                add rights to the program's deployment, or use --token";

const UNKNOWN_KEY: &str = "the key id is no account with a signing key; hint: make one with tiebeam access token \
                           --signing, or send a token as the session token";

/// Marks a request from an administrator with a certificate. Holds the name in the certificate.
#[derive(Clone, Debug)]
pub(crate) struct Admin(pub(crate) Arc<str>);

/// Marks a request from a user with a certificate. Holds the name in the certificate.
#[derive(Clone, Debug)]
pub(crate) struct CertifiedUser(pub(crate) Arc<str>);

/// Marks a request that a confined edge has passed on.
#[derive(Clone, Debug)]
pub(crate) struct ThroughEdge;

/// Marks a request whose caller lacks the role of the route. Holds what ACLs allow the caller, which the route checks.
#[derive(Clone, Debug)]
pub(crate) struct ByAcls(pub(crate) Permissions);

/// Marks a request whose signature was verified. Holds the account that signed it.
#[derive(Clone, Debug)]
struct Signer(Arc<Account>);

/// What a route states about its callers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteAccess {
    pub(crate) role: Role,
    pub(crate) audit: Audit,
    /// Whether other sites may link to the route.
    pub(crate) is_page: bool,
    /// Whether the route checks the ACLs of users who lack the role; see [`ByAcls`].
    pub(crate) checks_acls: bool,
}

/// Why a request is refused.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    pub(crate) reason: String,
}

impl Refusal {
    fn forbidden(reason: impl Into<String>) -> Self {
        Self { status: StatusCode::FORBIDDEN, reason: reason.into() }
    }

    /// Logs the route in place of the path, whose parameters are the user's data.
    fn log(&self, caller: &Caller, request: &Request) {
        tracing::debug!(
            caller = caller.name(),
            address = ?rate_limit::address(request),
            method = %request.method(),
            route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str),
            status = self.status.as_u16(),
            reason = %self.reason,
            "request is refused"
        );
    }

    pub(crate) fn to_response(&self) -> Response {
        let mut answer = refused(self.status, &self.reason);
        if self.status == StatusCode::UNAUTHORIZED {
            answer.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        answer
    }
}

/// Checks requests. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gate {
    names: HostNames,
    control: AccessControl,
    pub(crate) rights: Option<Rights>,
    requests: RateLimits,
    wrong_tokens: RateLimits,
    pub(crate) audit: AuditLog,
}

impl Gate {
    pub(crate) fn new(names: HostNames, control: AccessControl) -> Self {
        Self { names, control, ..Self::default() }
    }

    /// Returns whether anybody can sign in.
    pub(crate) fn has_accounts(&self) -> bool {
        self.control.rules().has_accounts() || self.policy().has_tokens()
    }

    fn policy(&self) -> Arc<Policy> {
        self.rights.as_ref().map(Rights::policy).unwrap_or_default()
    }

    /// Refuses a request that may come from one of the cluster's users while the node doesn't know them.
    async fn wait_for_users(
        &self,
        token: Option<&str>,
        is_certified: bool,
        from: Option<IpAddr>,
    ) -> Result<(), Refusal> {
        if let Some(token) = token.filter(|token| is_of_instance(token)) {
            return self.wait_for_instance(token).await;
        }

        let Some(rights) = self.rights.as_ref().filter(|rights| !rights.policy().is_loaded()) else { return Ok(()) };
        let is_stored = is_certified || token.is_some_and(|token| self.control.rules().account(token).is_none());
        if !is_stored || self.check_attempts(from).is_err() {
            return Ok(());
        }
        if rights.loaded_policy(RIGHTS_TIMEOUT).await.is_some() {
            return Ok(());
        }
        // It may be a guess at a token in the configuration.
        self.wrong_tokens.add(from);
        Err(Refusal { status: StatusCode::SERVICE_UNAVAILABLE, reason: RIGHTS_UNKNOWN.to_owned() })
    }

    /// Gives this node time to learn of a token that has just become valid.
    async fn wait_for_instance(&self, token: &str) -> Result<(), Refusal> {
        let Some(rights) = &self.rights else { return Ok(()) };
        if rights.policy().instance_of_token(token).is_none() {
            rights.wait_for_instance_token(token, RIGHTS_TIMEOUT).await;
        }

        if rights.policy().is_loaded() {
            return Ok(());
        }
        Err(Refusal { status: StatusCode::SERVICE_UNAVAILABLE, reason: RIGHTS_UNKNOWN.to_owned() })
    }

    /// Refuses an address that has sent too many wrong tokens.
    fn check_attempts(&self, from: Option<IpAddr>) -> Result<(), Refusal> {
        if self.wrong_tokens.is_exhausted(from, WRONG_TOKENS_MAX) {
            let reason = "too many wrong tokens came from this address; hint: try again in a minute";
            return Err(Refusal { status: StatusCode::TOO_MANY_REQUESTS, reason: reason.to_owned() });
        }
        Ok(())
    }

    /// Returns who has a token. A wrong one counts against the address `from`.
    pub(crate) fn account(&self, token: &str, from: Option<IpAddr>) -> Result<Caller, Refusal> {
        // These can't be guessed. The instances of a node share an address, and one must not shut the others out.
        if is_of_instance(token) {
            let refusal = || Refusal { status: StatusCode::UNAUTHORIZED, reason: INSTANCE_ENDED.to_owned() };
            return self.owner(token).ok_or_else(refusal);
        }

        self.check_attempts(from)?;
        self.owner(token).ok_or_else(|| {
            self.wrong_tokens.add(from);
            let reason = "token is wrong or was revoked; hint: ask an administrator for a new one";
            Refusal { status: StatusCode::UNAUTHORIZED, reason: reason.to_owned() }
        })
    }

    fn owner(&self, token: &str) -> Option<Caller> {
        if is_of_instance(token) {
            return self.policy().instance_of_token(token).map(Caller::Instance);
        }

        let stored = || {
            let policy = self.policy();
            policy.user_of_token(token).map(|name| Caller::stored(&policy, name))
        };
        self.control.rules().account(token).map(Caller::Account).or_else(stored)
    }

    fn caller(&self, request: &Request) -> Result<Caller, Refusal> {
        if let Some(Admin(name)) = request.extensions().get() {
            return Ok(Caller::Certificate(Arc::clone(name)));
        }
        if let Some(CertifiedUser(name)) = request.extensions().get() {
            let policy = self.policy();
            if policy.is_deleted(name) {
                let hint = "an administrator can create the user again with tiebeam user set";
                return Err(Refusal::forbidden(format!("user {name} of this certificate was deleted; hint: {hint}")));
            }
            return Ok(Caller::stored(&policy, Arc::clone(name)));
        }
        if let Some(Signer(account)) = request.extensions().get() {
            return Ok(Caller::Account(Arc::clone(account)));
        }

        // The last user's token must not become a way to the rights of this machine when it is revoked.
        let is_issued = |token: &str| token.starts_with(TOKEN_PREFIX) || is_of_instance(token);
        if !self.has_accounts() && !bearer_token(request.headers()).is_some_and(is_issued) {
            return Ok(self.without_token(request));
        }

        let from = rate_limit::address(request);
        // A wrong bearer token is an error. A stale cookie is ignored, so that the browser can sign in again.
        if let Some(token) = bearer_token(request.headers()) {
            return self.account(token, from);
        }
        let account = cookie(request.headers()).and_then(|token| self.account(token, from).ok());
        Ok(account.unwrap_or_else(|| self.without_token(request)))
    }

    fn without_token(&self, request: &Request) -> Caller {
        if self.control.rules().distrusts_local { Caller::Unknown } else { local_or_unknown(request) }
    }

    /// Refuses a request from outside the allowed networks.
    pub(crate) fn check_address(&self, request: &Request) -> Result<(), Refusal> {
        let rules = self.control.rules();
        if let Some(from) =
            rate_limit::address(request).filter(|from| !from.is_loopback() && !rules.allows_address(*from))
        {
            let reason = format!("{from} may not use this node; hint: add its network to access.networks");
            return Err(Refusal::forbidden(reason));
        }
        Ok(())
    }

    /// Returns the caller, also with a refusal.
    fn check(&self, route: RouteAccess, request: &Request) -> Result<Caller, (Caller, Refusal)> {
        self.check_address(request).map_err(|refusal| (Caller::Unknown, refusal))?;
        let caller = self.caller(request).map_err(|refusal| (Caller::Unknown, refusal))?;
        let Err(refusal) = authorize(&self.names, route, &caller, request) else { return Ok(caller) };
        let may_sign_in = matches!(caller, Caller::Unknown) && self.has_accounts() && !is_cross_origin(request);
        let status = if may_sign_in { StatusCode::UNAUTHORIZED } else { refusal.status };
        let is_signed = may_sign_in && Signature::read(request.headers()).is_some();
        Err((caller, Refusal { status, reason: if is_signed { UNKNOWN_KEY.to_owned() } else { refusal.reason } }))
    }

    /// Waits until the rights of `caller` are no longer as in `policy` and `rules`; none if they don't depend on these.
    fn wait_for_change(
        &self,
        caller: &Caller,
        policy: &Arc<Policy>,
        rules: &Arc<AccessRules>,
    ) -> Option<BoxFuture<'static, ()>> {
        if matches!(caller, Caller::Local) {
            return Some(self.control.wait_for(|now| now.distrusts_local));
        }
        if let Caller::Instance(instance) = caller {
            return Some(self.rights.as_ref()?.wait_for_instance_change(Arc::clone(instance), Arc::clone(policy)));
        }

        let user = caller.user()?.to_owned();
        let stored = self.rights.as_ref()?.wait_for_change(&user, Arc::clone(policy));
        let before = Arc::clone(rules);
        let configured = self.control.wait_for(move |now| !now.keeps_account(&user, &before));
        Some(select(stored, configured).map(drop).boxed())
    }

    fn permissions(&self, caller: &Caller, request: &Request) -> Permissions {
        // Behind a proxy, the address is not that of the user.
        let host = rate_limit::address(request).filter(|_| forwarding_header(request.headers()).is_none());
        caller.permissions(&self.policy(), host)
    }
}

/// Passes an allowed request on, and answers others with the reason. Adds changes and refusals to the audit log.
pub(crate) async fn check(gate: &Gate, route: RouteAccess, mut request: Request, next: impl Chain) -> Response {
    let is_read_only = request.extensions().get::<ReadOnly>().is_some();
    let route = if is_read_only { RouteAccess { role: Role::Viewer, ..route } } else { route };
    let token = bearer_token(request.headers());
    let is_certified = request.extensions().get::<CertifiedUser>().is_some();
    if let Err(refusal) = gate.wait_for_users(token, is_certified, rate_limit::address(&request)).await {
        refusal.log(&Caller::Unknown, &request);
        return refusal.to_response();
    }

    // Read before the check, so that no change in between is missed.
    let policy = gate.policy();
    let rules = gate.control.rules();
    let caller = match gate.check(route, &request) {
        Ok(caller) => caller,
        Err((caller, refusal)) => {
            refusal.log(&caller, &request);
            gate.audit.add_if_refused(&caller, AuditLog::entry(&caller, &request), refusal.status).await;
            return refusal.to_response();
        }
    };

    if !caller.has_role(route.role) {
        let permissions = gate.permissions(&caller, &request);
        request.extensions_mut().insert(ByAcls(permissions));
    }

    let change = if is_read_only { None } else { gate.audit.begin(&caller, route.audit, &request) };
    // The handler may refuse a user what the request names.
    let read = (change.is_none() && caller.user().is_some()).then(|| AuditLog::entry(&caller, &request));

    request.extensions_mut().insert(caller.clone());
    if request.headers().contains_key(header::UPGRADE)
        && let Some(changed) = gate.wait_for_change(&caller, &policy, &rules)
    {
        request.extensions_mut().insert(RightsChange(changed.shared()));
    }

    let requests_max = if matches!(caller, Caller::Local) { 0 } else { rules.requests_per_minute };
    let audit_check = async {
        match &change {
            Some(change) => change.check().await,
            None => Ok(()),
        }
    };
    let is_call = CALL_PREFIXES.iter().any(|prefix| request.uri().path().starts_with(prefix));
    let answer = run_limited(&gate.requests, requests_max, audit_check, request, next).await;

    if let Some(change) = change {
        change.finish(&caller, answer.status()).await;
    } else if let Some(read) = read {
        gate.audit.add_if_refused(&caller, read, answer.status()).await;
    }

    let has_length =
        answer.headers().contains_key(header::CONTENT_LENGTH) || answer.body().size_hint().exact().is_some();
    let is_stream =
        if is_call { !has_length } else { header_text(answer.headers(), "content-type") == Some("text/event-stream") };
    if !is_stream {
        return answer;
    }

    // A stream may never end by itself, and must not outlive the rights for it.
    let Some(changed) = gate.wait_for_change(&caller, &policy, &rules) else { return answer };
    if is_call {
        return answer.map(|body| Body::new(RevocableBody { body, changed: Some(changed) }));
    }
    answer.map(|body| Body::from_stream(body.into_data_stream().take_until(changed)))
}

/// Applies the rate limit, unless it is 0, before `audit_check`, which may ask a core.
async fn run_limited(
    limits: &RateLimits,
    requests_max: u32,
    audit_check: impl Future<Output = Result<(), Problem>> + Send,
    request: Request,
    next: impl Chain,
) -> Response {
    let checked = move |request: Request| async move {
        if let Err(problem) = audit_check.await {
            return problem.into_response();
        }
        next.run(request).await
    };
    if requests_max == 0 {
        return checked(request).await;
    }
    rate_limit::limited(limits, requests_max, request, checked).await
}

/// Passes a request on if a program on this machine sent it. Even public paths need that, since the proxy forwards
/// requests with an administrator's certificate.
pub(crate) async fn check_trusted(State(names): State<HostNames>, request: Request, next: Next) -> Response {
    let route = RouteAccess { role: Role::Administrator, audit: Audit::All, is_page: false, checks_acls: false };
    match authorize(&names, route, &local_or_unknown(&request), &request) {
        Ok(()) => next.run(request).await,
        Err(refusal) => refusal.to_response(),
    }
}

fn local_or_unknown(request: &Request) -> Caller {
    if check_local(request).is_ok() { Caller::Local } else { Caller::Unknown }
}

/// Returns whether a request claims to come from an instance. It is then refused unless that is true.
pub(crate) fn has_instance_token(headers: &HeaderMap) -> bool {
    let token = header_text(headers, "authorization").and_then(|value| value.strip_prefix("Bearer "));
    token.is_some_and(is_of_instance)
}

fn is_of_instance(token: &str) -> bool {
    token.starts_with(INSTANCE_TOKEN_PREFIX)
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    // The SDKs of AWS can only send it as their session token. That of a session with AWS is not meant for the node.
    let session_token = || header_text(headers, "x-amz-security-token").filter(|token| token.starts_with("tiebeam-"));
    header_text(headers, "authorization")?.strip_prefix("Bearer ").map(str::trim).or_else(session_token)
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = header_text(headers, "cookie")?.split(';').filter_map(|cookie| cookie.trim().split_once('='));
    cookies.into_iter().find(|(name, _)| *name == COOKIE).map(|(_, token)| token)
}

fn authorize(names: &HostNames, route: RouteAccess, caller: &Caller, request: &Request) -> Result<(), Refusal> {
    let headers = request.headers();
    let needs_role = route.role > Role::Public;
    if !caller.has_role(route.role) {
        if caller.user().is_none() && request.extensions().get::<ThroughEdge>().is_some() {
            return Err(Refusal::forbidden(NO_TRUST_OF_EDGE));
        }
        if caller.user().is_none() {
            return Err(match check_local(request) {
                Ok(()) => Refusal::forbidden(NO_LOCAL_TRUST),
                Err(error) => Refusal::forbidden(error.to_string()),
            });
        }
        if !route.checks_acls {
            return Err(Refusal::forbidden(caller.lacks_role(route.role)));
        }
    }

    // This node doesn't know the names of an administrator's machine. `tiebeam proxy` has checked the host there.
    let is_host_checked =
        !matches!(caller, Caller::Certificate(_)) && is_from_loopback(request) && forwarding_header(headers).is_none();
    match header_text(headers, "host") {
        None if needs_role => return Err(Refusal::forbidden("header Host is missing")),
        Some(host) if is_host_checked && !names.contains(host) => {
            return Err(Refusal::forbidden(format!(
                "{:?} is not a name of this machine; hint: use its address or localhost, or add the name to listen.http_names",
                without_port(host)
            )));
        }
        _ => {}
    }

    let is_link = route.is_page && is_top_level_link(request);
    if route.role != Role::AnySite && !is_link && is_cross_origin(request) {
        let origin = header_text(headers, "origin").map(|origin| format!(" ({origin})")).unwrap_or_default();
        let reason = format!("pages of other sites{origin} may not use this node; hint: open the node's own address");
        return Err(Refusal::forbidden(reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::extract::ConnectInfo;
    use axum::http::Version;
    use axum::routing::any;
    use axum::{Router, middleware};
    use tiebeam_api::operations::{CancelWorkflow, ChangeWorkflows, DeleteTopic, PublishRecords};
    use tiebeam_api::{Declaration, Operation as _};
    use tower::ServiceExt;

    use super::*;
    use crate::operations;

    const LOCAL: &str = "127.0.0.1:9";
    const REMOTE: &str = "10.0.0.1:9";

    fn request(from: &str, method: &str, path: &str, headers: &[(&str, &str)]) -> Request {
        let mut request = Request::builder().method(method).uri(path);
        if !headers.iter().any(|(name, _)| *name == "host") {
            request = request.header("host", "127.0.0.1:4000");
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut request = request.body(Body::empty()).expect("the request is valid");
        request.extensions_mut().insert(ConnectInfo::<SocketAddr>(from.parse().expect("the address is valid")));
        request
    }

    /// Returns what the operation or the dashboard's route of a request states.
    fn route(request: &Request) -> RouteAccess {
        let path = request.uri().path();
        let has_path = |operation: &&Declaration| {
            let parts = path.split('/');
            let declared = operation.path.split('/');
            parts.clone().count() == declared.clone().count()
                && parts.zip(declared).all(|(part, declared)| part == declared || declared.starts_with('{'))
        };
        let all = operations::own().merge(operations::data());
        let of_subsystems = [
            PublishRecords::DECLARATION,
            DeleteTopic::DECLARATION,
            CancelWorkflow::DECLARATION,
            ChangeWorkflows::DECLARATION,
        ];
        let declared = all.declarations().chain(of_subsystems);
        if let Some(operation) = declared.filter(has_path).find(|one| one.method == request.method()) {
            return RouteAccess { role: operation.role, audit: operation.audit, is_page: false, checks_acls: false };
        }
        let role = if ["/", "/events"].contains(&path) { Role::Public } else { Role::Viewer };
        RouteAccess { role, audit: Audit::All, is_page: ["/", "/keys"].contains(&path), checks_acls: false }
    }

    async fn answer(request: Request) -> StatusCode {
        status_at_gate(&Gate::new(HostNames::new(vec!["ops.example".to_owned()]), AccessControl::default()), request)
            .await
    }

    async fn status_at_gate(gate: &Gate, request: Request) -> StatusCode {
        let state = (gate.clone(), route(&request));
        let check = async |State((gate, route)): State<(Gate, RouteAccess)>, request: Request, next: Next| {
            check(&gate, route, request, next).await
        };
        let router = Router::new()
            .route("/{*path}", any(|| async {}))
            .route("/", any(|| async {}))
            .route_layer(middleware::from_fn_with_state(state, check));
        let Ok(answer) = router.oneshot(request).await;
        answer.status()
    }

    async fn is_allowed(from: &str, method: &str, path: &str, headers: &[(&str, &str)]) -> bool {
        match answer(request(from, method, path, headers)).await {
            StatusCode::OK => true,
            StatusCode::FORBIDDEN => false,
            other => panic!("{method} {path} with {headers:?} is answered with {other}"),
        }
    }

    /// Fails if another machine can read keys, or if an administrator can't.
    #[tokio::test]
    async fn other_machines_only_read_unless_they_have_a_certificate() {
        assert!(is_allowed(LOCAL, "PUT", "/api/kv/a", &[]).await);
        assert!(is_allowed("[::ffff:127.0.0.1]:9", "GET", "/api/kv/a", &[]).await);
        assert!(!is_allowed(REMOTE, "GET", "/api/kv/a", &[]).await);
        for path in ["/", "/events", "/metrics", "/api/health", "/api/live", "/api/cluster", "/api/apps/flights"] {
            assert!(is_allowed(REMOTE, "GET", path, &[("host", "core-1.example:4000")]).await, "{path}");
        }
        let mut admin = request(REMOTE, "PUT", "/api/kv/a", &[("host", "laptop.example:4000")]);
        admin.extensions_mut().insert(Admin("ada".into()));
        assert_eq!(answer(admin).await, StatusCode::OK);
        let mut unknown = request(LOCAL, "GET", "/api/kv/a", &[]);
        unknown.extensions_mut().remove::<ConnectInfo<SocketAddr>>();
        assert_eq!(answer(unknown).await, StatusCode::FORBIDDEN);
    }

    /// Fails if visitors of a reverse proxy on this machine have the rights of its users, or if they can't see the
    /// dashboard.
    #[tokio::test]
    async fn requests_through_a_reverse_proxy_only_read() {
        for header in ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip", "via"] {
            let headers = [(header, "203.0.113.9"), ("host", "dashboard.example")];
            assert!(!is_allowed(LOCAL, "GET", "/api/kv/a", &headers[..1]).await, "{header}");
            assert!(!is_allowed(LOCAL, "POST", "/api/hand-over", &headers[..1]).await, "{header}");
            assert!(is_allowed(LOCAL, "GET", "/", &headers).await, "{header}");
            assert!(is_allowed(LOCAL, "GET", "/events", &headers).await, "{header}");
        }
        // nginx adds no header unless it is configured to.
        let mut plain = request(LOCAL, "GET", "/api/kv/a", &[]);
        *plain.version_mut() = Version::HTTP_10;
        assert_eq!(answer(plain).await, StatusCode::FORBIDDEN);
    }

    /// Fails if a page of another site can change the cluster, open streams or cause work on the node.
    #[tokio::test]
    async fn pages_of_other_sites_are_refused() {
        let foreign: [&[(&str, &str)]; 7] = [
            &[("origin", "http://other.example")],
            &[("origin", "http://127.0.0.1:3000")],
            &[("origin", "null")],
            &[("sec-fetch-site", "cross-site")],
            &[("sec-fetch-site", "same-site")],
            &[("sec-fetch-site", "same-origin"), ("origin", "http://other.example")],
            // A name of another site that resolves to this address. The browser considers the page and the node one
            // site.
            &[
                ("host", "other.example:4000"),
                ("origin", "http://other.example:4000"),
                ("sec-fetch-site", "same-origin"),
            ],
        ];
        let requests = [
            ("POST", "/api/hand-over"),
            ("PUT", "/api/kv/a"),
            ("OPTIONS", "/api/kv/a"),
            ("GET", "/api/copy"),
            ("GET", "/api/watch"),
            ("GET", "/events"),
            ("GET", "/api/cluster"),
            ("GET", "/metrics"),
        ];
        for headers in foreign {
            for (method, path) in requests {
                assert!(!is_allowed(LOCAL, method, path, headers).await, "{method} {path} with {headers:?}");
            }
        }
        let link = [("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")];
        assert!(is_allowed(LOCAL, "GET", "/", &link).await);
        assert!(!is_allowed(LOCAL, "GET", "/events", &link).await);
        assert!(!is_allowed(LOCAL, "GET", "/api/copy", &link).await);
        assert!(!is_allowed(LOCAL, "POST", "/", &link).await);
        assert!(is_allowed(LOCAL, "GET", "/api/health", &[("origin", "http://other.example")]).await);
    }

    /// Fails if the dashboard, or a page that the node itself serves, is taken for another site.
    #[tokio::test]
    async fn pages_of_the_node_itself_are_served() {
        let own: [&[(&str, &str)]; 5] = [
            &[("sec-fetch-site", "same-origin")],
            &[("sec-fetch-site", "none"), ("sec-fetch-mode", "navigate")],
            &[("origin", "http://127.0.0.1:4000"), ("sec-fetch-site", "same-origin")],
            &[("host", "localhost:4000"), ("origin", "http://localhost:4000")],
            &[("host", "ops.example:4000"), ("origin", "http://ops.example:4000")],
        ];
        for headers in own {
            for (method, path) in [("GET", "/"), ("GET", "/events"), ("PUT", "/api/kv/a")] {
                assert!(is_allowed(LOCAL, method, path, headers).await, "{method} {path} with {headers:?}");
            }
        }
    }

    /// Fails if a page of another site can show a page of the node in a frame, or open anything but a page in a window.
    #[tokio::test]
    async fn other_sites_only_link_to_pages() {
        let link = |dest| [("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", dest)];
        for path in ["/", "/keys"] {
            assert!(is_allowed(LOCAL, "GET", path, &link("document")).await, "{path}");
            for dest in ["iframe", "frame", "embed", "object", "empty"] {
                assert!(!is_allowed(LOCAL, "GET", path, &link(dest)).await, "{path} as {dest}");
            }
            for method in ["POST", "PUT", "DELETE", "HEAD"] {
                assert!(!is_allowed(LOCAL, method, path, &link("document")).await, "{method} {path}");
            }
        }
        for path in ["/metrics", "/api/cluster", "/api/apps/flights", "/step-down", "/sign-out", "/events/keys"] {
            assert!(!is_allowed(LOCAL, "GET", path, &link("document")).await, "{path}");
        }
    }

    fn gate(networks: &[&str]) -> Gate {
        let tokens = AccessRole::ALL.map(|role| (role.to_string(), token_entry(role, role.as_str())));
        let networks: Vec<String> = networks.iter().map(|network| (*network).to_owned()).collect();
        let rules = AccessRules::new(&tokens.into(), &networks, 0).expect("the rules are valid");
        Gate::new(HostNames::default(), AccessControl::new(rules))
    }

    /// Fails if a signed-in user on another machine may do less or more than the role allows.
    #[tokio::test]
    async fn tokens_have_the_rights_of_their_role() {
        let gate = gate(&[]);
        let requests = [("GET", "/api/kv/a"), ("PUT", "/api/kv/a"), ("POST", "/api/hand-over")];
        for (number, role) in AccessRole::ALL.into_iter().enumerate() {
            for headers in [("authorization", format!("Bearer {role}")), ("cookie", format!("a=b; {COOKIE}={role}"))] {
                let headers = [(headers.0, headers.1.as_str())];
                for (needed, (method, path)) in requests.into_iter().enumerate() {
                    let expected = if number >= needed { StatusCode::OK } else { StatusCode::FORBIDDEN };
                    let answer = status_at_gate(&gate, request(REMOTE, method, path, &headers)).await;
                    assert_eq!(answer, expected, "{method} {path} with {headers:?}");
                    // A local user who signs in has only the permissions of the role.
                    assert_eq!(status_at_gate(&gate, request(LOCAL, method, path, &headers)).await, expected);
                }
                let foreign = [headers[0], ("sec-fetch-site", "cross-site")];
                let answer = status_at_gate(&gate, request(REMOTE, "GET", "/api/kv/a", &foreign)).await;
                assert_eq!(answer, StatusCode::FORBIDDEN, "another site uses the cookie");
            }
        }
        assert_eq!(status_at_gate(&gate, request(REMOTE, "GET", "/api/kv/a", &[])).await, StatusCode::UNAUTHORIZED);
        assert_eq!(status_at_gate(&gate, request(LOCAL, "PUT", "/api/kv/a", &[])).await, StatusCode::OK);
        let changes: Vec<_> = gate.audit.newest().into_iter().map(|change| (change.by, change.path)).collect();
        assert!(changes.contains(&("operator".to_owned(), "/api/kv/a".to_owned())), "{changes:?}");
    }

    /// Fails if the log misses a change by a person, or records each key that a program writes.
    #[tokio::test]
    async fn data_of_local_programs_is_not_audited() {
        let is_audited = async |method, path, headers: &[(&str, &str)]| {
            let gate = gate(&[]);
            assert_eq!(status_at_gate(&gate, request(LOCAL, method, path, headers)).await, StatusCode::OK);
            !gate.audit.newest().is_empty()
        };
        let token = [("authorization", "Bearer operator")];
        assert!(is_audited("PUT", "/api/kv/a", &token).await && !is_audited("GET", "/api/kv/a", &token).await);
        assert!(!is_audited("PUT", "/api/kv/a", &[]).await && !is_audited("POST", "/api/topics/a/records", &[]).await);
        for path in ["/key", "/api/config/a", "/api/hand-over", "/api/workflows/a/cancel", "/api/workflows"] {
            assert!(is_audited("POST", path, &[]).await, "{path}");
        }
        assert!(is_audited("DELETE", "/api/topics/a", &[]).await);
    }

    /// Fails if tokens can be guessed by brute force.
    #[tokio::test]
    async fn address_is_throttled_after_too_many_wrong_tokens() {
        let gate = gate(&[]);
        let ask = |from, token| status_at_gate(&gate, request(from, "GET", "/keys", &[("authorization", token)]));
        for _ in 0..WRONG_TOKENS_MAX {
            assert_eq!(ask(REMOTE, "Bearer wrong").await, StatusCode::UNAUTHORIZED);
        }
        assert_eq!(ask(REMOTE, "Bearer viewer").await, StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(ask("10.0.0.2:9", "Bearer viewer").await, StatusCode::OK);
        assert_eq!(ask(LOCAL, "AWS4-HMAC-SHA256 Credential=a").await, StatusCode::OK);
    }

    #[tokio::test]
    async fn machines_outside_of_the_networks_are_refused() {
        let gate = gate(&["10.0.0.0/8"]);
        let ask = |from| status_at_gate(&gate, request(from, "GET", "/api/health", &[]));
        assert_eq!([ask(REMOTE).await, ask(LOCAL).await], [StatusCode::OK; 2]);
        assert_eq!(ask("192.0.2.1:9").await, StatusCode::FORBIDDEN);
    }

    #[tokio::test]
    async fn rate_limit_comes_before_the_check_of_the_audit_log() {
        let limits = RateLimits::default();
        for expected in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS] {
            let audit_check = async { Err(Problem::unavailable("no core answers")) };
            let next = |_: Request| async { StatusCode::OK.into_response() };
            let answer = run_limited(&limits, 1, audit_check, request(REMOTE, "PUT", "/api/kv/a", &[]), next).await;
            assert_eq!(answer.status(), expected);
        }
    }
}
