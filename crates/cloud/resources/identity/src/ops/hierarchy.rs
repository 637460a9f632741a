//! The ancestors and descendants of a project.

use store::{DecodeError, Reader};

use crate::commit::{require, require_by_text};
use crate::error::Error;
use crate::index::{PROJECTS, Term};
use crate::record::{Domain, Project};
use crate::service::Identity;

/// A project, or a domain acting as one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// A project.
    Project(Project),
    /// A domain, which acts as the root of its projects.
    Domain(Domain),
}

impl Node {
    /// Its id.
    pub fn id(&self) -> &str {
        match self {
            Node::Project(project) => project.id.as_str(),
            Node::Domain(domain) => domain.id.as_str(),
        }
    }
}

/// A project with its subtree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The project.
    pub project: Project,
    /// The children, each with its subtree.
    pub below: Vec<Branch>,
}

impl Identity {
    /// The project with this id, or the domain.
    pub async fn node(&self, id: &str) -> Result<Node, Error> {
        self.query(|reader| match reader.get_by_text::<Project>(&id)? {
            Some((project, _)) => Ok(Node::Project(project)),
            None => Ok(Node::Domain(require_by_text::<Domain>(reader, "project", id)?.0)),
        })
        .await
    }

    /// The ancestors of a project, nearest first, excluding its domain.
    pub async fn projects_above(&self, project: &Project) -> Result<Vec<Project>, Error> {
        self.query(|reader| {
            let mut above: Vec<Project> = Vec::new();
            let mut next = project.parent.clone();
            while let Some(id) = next {
                let (parent, _) = require::<Project>(reader, "project", &id)?;
                next = parent.parent.clone();
                above.push(parent);
            }
            Ok(above)
        })
        .await
    }

    /// The subtrees below a project or a domain.
    pub async fn branches_below(&self, id: &str) -> Result<Vec<Branch>, Error> {
        self.query(|reader| Ok(below(reader, id)?)).await
    }
}

/// The recursion is bounded by the small maximum project depth.
fn below(reader: &Reader<'_>, id: &str) -> Result<Vec<Branch>, DecodeError> {
    let term = Term::Parent(id).text();
    let branch = |found: Result<(Project, _), DecodeError>| {
        let (project, _) = found?;
        let below = below(reader, project.id.as_str())?;
        Ok(Branch { project, below })
    };
    reader.by::<Project>(PROJECTS, &term).map(branch).collect()
}
