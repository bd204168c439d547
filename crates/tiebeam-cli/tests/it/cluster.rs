//! A cluster whose nodes are processes. A test file adds the functions of its own subject in an `impl Cluster`.

use std::collections::BTreeMap;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, http_request, set_founders};

/// Cores and then edges, numbered together: `core-1`, `edge-2`. Dropping it kills the nodes in that order, and then
/// removes their data.
pub(crate) struct Cluster {
    /// The running nodes, by name.
    pub(crate) processes: BTreeMap<String, Process>,
    pub(crate) nodes: Vec<NodeFile>,
    /// The index of the node that gets the commands; by default, the last one.
    pub(crate) target: usize,
    pub(crate) site: Site,
}

impl Cluster {
    /// Prepares the nodes without starting them.
    pub(crate) fn new(cores: u64, edges: u64) -> Self {
        let site = Site::new();
        let role = |id| if id <= cores { Role::Core } else { Role::Edge };
        let mut nodes: Vec<_> = (1..=cores + edges).map(|id| site.node(id, role(id))).collect();

        let addresses: BTreeMap<_, _> = nodes[..cores as usize].iter().map(|core| (core.id, core.quic)).collect();
        for node in &mut nodes {
            node.cores.clone_from(&addresses);
        }
        Self { processes: BTreeMap::new(), target: nodes.len() - 1, nodes, site }
    }

    /// Gives each core a founding permit, as `tiebeam cluster init` does.
    pub(crate) fn with_permits(mut self) -> Self {
        let founders = self.core().cores.len();
        set_founders(&mut self.nodes, founders);
        self
    }

    /// Starts all nodes in order, with the sections for their role at the end of their configuration.
    pub(crate) fn start(&mut self, core_sections: &str, edge_sections: &str) {
        for index in 0..self.nodes.len() {
            let sections = if self.nodes[index].role == Role::Core { core_sections } else { edge_sections };
            self.start_node(index, sections);
        }
    }

    /// Starts one node, with `sections` at the end of its configuration. A node that ran before keeps its data.
    pub(crate) fn start_node(&mut self, index: usize, sections: &str) {
        let node = &self.nodes[index];
        let process = self.site.start(&(node.text() + sections));
        self.processes.insert(node.name.clone(), process);
    }

    pub(crate) fn kill(&mut self, name: &str) {
        self.processes.remove(name).unwrap();
    }

    /// Returns the first core.
    pub(crate) fn core(&self) -> &NodeFile {
        &self.nodes[0]
    }

    /// Returns the first edge.
    pub(crate) fn edge(&self) -> &NodeFile {
        self.nodes.iter().find(|node| node.role == Role::Edge).unwrap()
    }

    /// Returns the node that gets the commands.
    pub(crate) fn node(&self) -> &NodeFile {
        &self.nodes[self.target]
    }

    /// Runs a command once; returns its status and all that it wrote.
    pub(crate) fn tiebeam(&self, arguments: &[&str]) -> (i32, String) {
        self.node().tiebeam(arguments)
    }

    #[track_caller]
    pub(crate) fn expect(&self, arguments: &[&str], code: i32, text: &str) -> String {
        self.node().expect(arguments, code, text)
    }

    #[track_caller]
    pub(crate) fn until_printed(&self, arguments: &[&str], text: &str) {
        self.node().until_printed(arguments, text);
    }

    /// Returns the whole response of the node with this index.
    pub(crate) fn get(&self, index: usize, path: &str) -> String {
        http_request(self.nodes[index].http, &format!("GET {path}"), "", "")
    }
}
