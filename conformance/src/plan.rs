//! The settings that a single server and a cluster have in common.

use crate::binaries::Kind;
use crate::environment::Environment;
use crate::environment::security::Security;
use std::path::PathBuf;

/// The settings to start servers with. [`crate::target::Plan`] and [`crate::cluster::Plan`] add
/// their own as `Shape`.
pub struct Plan<Shape> {
    pub(crate) kind: Kind,
    pub(crate) program: Option<PathBuf>,
    pub(crate) flags: Vec<String>,
    pub(crate) environment: Vec<(String, PathBuf)>,
    pub(crate) test_env: Environment,
    pub(crate) security: Option<Security>,
    pub(crate) shape: Shape,
}

impl<Shape> Plan<Shape> {
    pub(crate) fn of(kind: Kind, shape: Shape) -> Self {
        Self {
            kind,
            program: None,
            flags: Vec::new(),
            environment: Vec::new(),
            test_env: Environment::default(),
            security: None,
            shape,
        }
    }

    /// Adds a command line flag for every server.
    #[must_use]
    pub fn flag(mut self, flag: &str) -> Self {
        self.flags.push(flag.to_owned());
        self
    }

    /// Turns fsync off, by a flag that both servers have. Meant for tests that compare responses
    /// and never cut the power.
    #[must_use]
    pub fn without_fsync(self) -> Self {
        self.flag("--unsafe-no-fsync=true")
    }

    /// Runs another build of the server.
    #[must_use]
    pub fn program(mut self, program: PathBuf) -> Self {
        self.program = Some(program);
        self
    }

    /// Sets environment variables for every start.
    #[must_use]
    pub fn environment(mut self, variables: Vec<(String, PathBuf)>) -> Self {
        self.environment = variables;
        self
    }

    /// Runs the servers under the operating conditions that `test_env` describes, together with any
    /// background clients that those conditions include.
    #[must_use]
    pub fn inside(mut self, test_env: &Environment) -> Self {
        self.test_env = test_env.clone();
        self
    }

    /// Uses these TLS and authentication settings instead of those of the test environment.
    #[must_use]
    pub fn secured(mut self, security: &Security) -> Self {
        self.security = Some(security.without_token());
        self
    }
}
