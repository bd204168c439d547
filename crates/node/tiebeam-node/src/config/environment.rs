//! Finds the environment variables that belong to the configuration.

use super::known_keys::{known_keys, most_similar};

/// Names the file with the keys that the host sets for a program which a deployment runs as a node.
pub(crate) const HOSTED_VARIABLE: &str = "TIEBEAM_HOSTED_CONFIG";

/// Variables that other parts of the program use.
const NON_CONFIG_VARIABLES: [&str; 11] = [
    HOSTED_VARIABLE,
    "TIEBEAM_CONTEXT",
    "TIEBEAM_FILES",
    "TIEBEAM_NODE",
    "TIEBEAM_TOKEN",
    "TIEBEAM_TRACE",
    "TIEBEAM_DEPLOYMENT",
    "TIEBEAM_INSTANCE",
    "TIEBEAM_VERSION",
    "TIEBEAM_FENCE",
    "TIEBEAM_SECRETS",
];

/// An unknown variable.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Variable {
    pub(super) name: String,
    /// The known variable with the most similar name.
    pub(super) nearest: String,
}

/// Returns the name of the variable that overrides a key.
pub(super) fn variable_name(section: &str, key: &str) -> String {
    format!("TIEBEAM_{section}_{key}").to_ascii_uppercase()
}

/// Returns the variables among `names` that begin like those of this program but are unknown.
pub(super) fn unknown_variables<'a>(names: impl Iterator<Item = &'a str>) -> Vec<Variable> {
    let variables: Vec<String> = known_keys().map(|(section, key, _)| variable_name(section, key)).collect();
    let has_prefix = |name: &str| name.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("TIEBEAM_"));
    let is_known = |name: &str| {
        let known = variables.iter().map(|known| &**known).chain(NON_CONFIG_VARIABLES);
        known.into_iter().any(|known| known.eq_ignore_ascii_case(name))
    };
    let unknown = names.filter(|name| has_prefix(name) && !is_known(name) && !is_set_by_kubernetes(name));
    let with_nearest = |name: &str| {
        let nearest = most_similar(&name.to_ascii_uppercase(), variables.iter().cloned());
        Variable { name: name.to_owned(), nearest }
    };
    unknown.map(with_nearest).collect()
}

/// Returns whether Kubernetes sets this variable in each pod because of a Service whose name begins with `tiebeam`:
/// `TIEBEAM_SERVICE_HOST`, `TIEBEAM_CORE_SERVICE_PORT_QUIC`, `TIEBEAM_PORT`, `TIEBEAM_PORT_4400_UDP_ADDR`.
pub(super) fn is_set_by_kubernetes(name: &str) -> bool {
    let parts: Vec<&str> = name.split('_').skip(1).collect();
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    (0..parts.len()).any(|at| match parts[at..] {
        ["SERVICE", "HOST"] | ["SERVICE", "PORT", ..] | ["PORT"] => true,
        ["PORT", number, "UDP" | "TCP" | "SCTP", ref rest @ ..] => {
            is_number(number) && matches!(rest, [] | ["PROTO" | "PORT" | "ADDR"])
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_variable_is_found_with_the_most_similar_one() {
        let found =
            unknown_variables(["TIEBEAM_CLUSTER_NAM", "TIEBEAM_CLUSTER_NAME", "tiebeam_node_id", "PATH"].into_iter());
        let name = "TIEBEAM_CLUSTER_NAM".to_owned();
        let nearest = "TIEBEAM_CLUSTER_NAME".to_owned();
        assert_eq!(found, [Variable { name, nearest }]);
        assert_eq!(unknown_variables(NON_CONFIG_VARIABLES.into_iter()), []);
    }

    #[test]
    fn variables_that_kubernetes_sets_for_a_service_are_ignored() {
        let set = [
            "TIEBEAM_PORT",
            "TIEBEAM_SERVICE_HOST",
            "TIEBEAM_SERVICE_PORT",
            "TIEBEAM_SERVICE_PORT_QUIC",
            "TIEBEAM_PORT_4400_UDP",
            "TIEBEAM_PORT_4400_UDP_ADDR",
            "TIEBEAM_CORE_PORT_4000_TCP_PROTO",
            "TIEBEAM_NODE_SERVICE_HOST",
        ];
        assert_eq!(unknown_variables(set.into_iter()), []);
        assert_eq!(unknown_variables(["TIEBEAM_LISTEN_PORTS", "TIEBEAM_PORT_QUIC"].into_iter()).len(), 2);
    }
}
