//! What a row of the table of areas can ask for, and how each is installed.

use std::path::Path;

use anyhow::{Result, bail};

use crate::foreign::{self, Tools};
use crate::package::install_tests;
use crate::{console, sdk, system};

/// These are installed in this order, because later ones use the system's packages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    System,
    Nat,
    Browser,
    Containers,
    Go,
    Python,
    OpenApi,
    Clients,
    Matrix,
    Sandbox,
    Servers,
    Assistants,
    Conformance,
    Frameworks,
    Model,
    Chain,
    Kubo,
    Pkarr,
    Release,
}

impl Need {
    pub fn parse(word: &str) -> Result<Self> {
        Ok(match word {
            "+system" => Self::System,
            "+nat" => Self::Nat,
            "+browser" => Self::Browser,
            "+containers" => Self::Containers,
            "+go" => Self::Go,
            "+python" => Self::Python,
            "+openapi" => Self::OpenApi,
            "+clients" => Self::Clients,
            "+matrix" => Self::Matrix,
            "+sandbox" => Self::Sandbox,
            "+servers" => Self::Servers,
            "+assistants" => Self::Assistants,
            "+conformance" => Self::Conformance,
            "+frameworks" => Self::Frameworks,
            "+model" => Self::Model,
            "+chain" => Self::Chain,
            "+kubo" => Self::Kubo,
            "+pkarr" => Self::Pkarr,
            "+release" => Self::Release,
            _ => bail!("unknown need `{word}`; the top of the file lists them"),
        })
    }

    /// Returns whether an ordinary user gets this without a second build.
    pub fn fits_gate(self) -> bool {
        !matches!(
            self,
            Self::System
                | Self::Browser
                | Self::Containers
                | Self::Sandbox
                | Self::Servers
                | Self::Assistants
                | Self::Conformance
                | Self::Frameworks
                | Self::Model
                | Self::Kubo
                | Self::Pkarr
                | Self::Release
        )
    }

    /// Installs what is missing, and returns the variables through which tests find it.
    pub fn install(self, root: &Path) -> Tools {
        let mut tools = Tools::new();
        match self {
            Self::System => system::install_test_tools(root),
            Self::Nat => system::install(root, &[system::LAB_TOOLS, system::LAB_CLIENTS].concat()),
            Self::Browser => {
                system::install(root, &[(console::BROWSER, console::BROWSER)]);
                console::install(root);
            }
            Self::Containers => {
                system::install(root, &install_tests::TOOLS);
                install_tests::prepare(root);
            }
            Self::Go => sdk::prepare_go(root),
            Self::Python => {
                let folder = sdk::install_python(root);
                tools.extend(folder.map(|folder| ("HOMING_AGENT_TOOLS", folder.into())));
            }
            Self::OpenApi => tools = foreign::install_api_tools(root),
            Self::Clients => tools = foreign::install_clients(root),
            Self::Matrix => tools = foreign::install_matrix(root),
            Self::Sandbox => {
                system::install(root, &system::SANDBOX_TOOLS);
                tools = foreign::install_sandbox(root);
            }
            Self::Servers => tools = foreign::install_servers(root),
            Self::Assistants => tools = foreign::install_assistants(root),
            Self::Conformance => tools = foreign::install_conformance(root),
            Self::Frameworks => tools = foreign::install_frameworks(root),
            Self::Model => tools = foreign::install_model(root),
            Self::Chain => {
                tools.push((foreign::CHAIN_VARIABLE, foreign::install_chain(root).into()));
            }
            Self::Kubo => tools = foreign::install_kubo(root),
            Self::Pkarr => tools = foreign::install_pkarr(root),
            // The build makes it.
            Self::Release => {}
        }
        tools
    }
}
