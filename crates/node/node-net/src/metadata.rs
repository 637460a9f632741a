//! Pure mapping from a metadata path to its response. The tree comes from the port's description.
//!
//! Descriptions hold only the documents of `latest`. Images request the dated version that was current when their
//! client was written, so all dates that Nova serves are listed and answered like `latest`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bytes::Bytes;
use driver::Documents;

/// The versions of the EC2 tree, as Nova lists them.
const EC2_VERSIONS: [&str; 10] = [
    "1.0",
    "2007-01-19",
    "2007-03-01",
    "2007-08-29",
    "2007-10-10",
    "2007-12-15",
    "2008-02-01",
    "2008-09-01",
    "2009-04-04",
    LATEST,
];
/// The versions of OpenStack's tree, as Nova lists them.
const OPENSTACK_VERSIONS: [&str; 11] = [
    "2012-08-10",
    "2013-04-04",
    "2013-10-17",
    "2015-10-15",
    "2016-06-30",
    "2016-10-06",
    "2017-02-22",
    "2018-08-27",
    "2020-10-14",
    "2025-04-04",
    LATEST,
];
const LATEST: &str = "latest";
/// Directory next to the versions, for the files that OpenStack documents reference by number.
const CONTENT: &str = "content";
const TEXT: &str = "text/plain; charset=UTF-8";

/// Path where guests post their admin password, once, and read it back.
const PASSWORD: &str = "openstack/latest/password";

/// Path of the port's floating IP. It changes without the server, so it is not among the port's documents.
const PUBLIC_IPV4: &str = "latest/meta-data/public-ipv4";

/// Whether guests may post to this path.
pub(crate) fn is_password_path(path: &str) -> bool {
    matches!(resolve(&normal(path)), Some(PathTarget::Latest(path)) if path == PASSWORD)
}

/// A port's documents by path, without slashes at the ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tree(BTreeMap<String, Bytes>);

/// The response for a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Document {
    pub(crate) content_type: &'static str,
    pub(crate) content: Bytes,
}

impl Tree {
    pub(crate) fn new(documents: &Documents) -> Tree {
        Tree(documents.iter().map(|(path, content)| (normal(path), Bytes::from(content.into_owned()))).collect())
    }

    /// Adds the port's floating IP. Without one the document is empty, as in Nova.
    pub(crate) fn with_floating_ip(mut self, address: Option<IpAddr>) -> Tree {
        if !self.0.is_empty() {
            let text = address.map(|address| address.to_string()).unwrap_or_default();
            self.0.insert(PUBLIC_IPV4.to_owned(), Bytes::from(text));
        }
        self
    }

    /// The document at `path`, or its directory listing.
    pub(crate) fn get(&self, path: &str) -> Option<Document> {
        if self.0.is_empty() {
            return None;
        }
        let path = match resolve(&normal(path))? {
            PathTarget::Versions(versions) => {
                return Some(Document { content_type: TEXT, content: versions.join("\n").into() });
            }
            PathTarget::Latest(path) => path,
        };
        if let Some(content) = self.0.get(&path) {
            let kind = if path.ends_with(".json") { "application/json" } else { TEXT };
            return Some(Document { content_type: kind, content: content.clone() });
        }
        let names = self.children(&path);
        if names.is_empty() {
            return None;
        }
        let list = names.into_iter().collect::<Vec<_>>().join("\n");
        Some(Document { content_type: TEXT, content: Bytes::from(list) })
    }

    /// The direct children of a directory. In the EC2 tree, clients recognise directories by a trailing slash; in the
    /// OpenStack tree names have none.
    fn children(&self, directory: &str) -> BTreeSet<String> {
        let slash = if directory.starts_with("openstack") { "" } else { "/" };
        let prefix = format!("{directory}/");
        let rests = self.0.keys().filter_map(|path| path.strip_prefix(&prefix));
        let (mut documents, mut directories) = (BTreeSet::new(), BTreeSet::new());
        for rest in rests {
            match rest.split_once('/') {
                Some((name, _)) => directories.insert(name),
                None => documents.insert(rest),
            };
        }
        // `public-keys` has both its own content and children. It is listed as a directory.
        let documents = documents.difference(&directories).map(|name| (*name).to_owned());
        documents.chain(directories.iter().map(|name| format!("{name}{slash}"))).collect()
    }
}

/// The target of a path.
enum PathTarget {
    /// The version list of one of the trees.
    Versions(&'static [&'static str]),
    /// The path of a document of `latest`, or of a file that one references.
    Latest(String),
}

/// `None`: there is no such version. `path` has no empty parts.
fn resolve(path: &str) -> Option<PathTarget> {
    let (tree, versions, rest) = match path.split_once('/').unwrap_or((path, "")) {
        ("openstack", rest) => ("openstack/", &OPENSTACK_VERSIONS[..], rest),
        ("ec2", rest) => ("", &EC2_VERSIONS[..], rest),
        _ => ("", &EC2_VERSIONS[..], path),
    };
    if rest.is_empty() {
        return Some(PathTarget::Versions(versions));
    }
    let (version, below) = rest.split_once('/').unwrap_or((rest, ""));
    if tree == "openstack/" && version == CONTENT && !below.is_empty() {
        return Some(PathTarget::Latest(path.to_owned()));
    }
    let known = versions.contains(&version);
    known.then(|| PathTarget::Latest(format!("{tree}{LATEST}/{below}").trim_end_matches('/').to_owned()))
}

/// A path without empty parts.
fn normal(path: &str) -> String {
    path.split('/').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(tree: &Tree, path: &str) -> Option<String> {
        tree.get(path).map(|document| String::from_utf8(document.content.to_vec()).unwrap())
    }

    #[test]
    fn public_ipv4_is_the_floating_ip_or_empty() {
        let tree = Tree::new(&[("latest/meta-data/hostname", "h")].into_iter().collect());
        let public = |tree: Tree, address| text(&tree.with_floating_ip(address), "/2009-04-04/meta-data/public-ipv4");
        assert_eq!(public(tree.clone(), Some(IpAddr::from([203, 0, 113, 7]))).as_deref(), Some("203.0.113.7"));
        assert_eq!(public(tree, None).as_deref(), Some(""));
        assert_eq!(public(Tree::default(), None), None, "a port without a guest has no documents");
    }

    #[test]
    fn documents_and_lists() {
        let documents = [
            ("openstack/latest/meta_data.json", "{}"),
            ("openstack/latest/user_data", "#!"),
            ("latest/meta-data/local-hostname", "h"),
            ("latest/meta-data/public-keys/", "0=key"),
            ("latest/meta-data/public-keys/0/openssh-key", "ssh"),
            ("openstack/content/0000", "file"),
        ];
        let tree = Tree::new(&documents.into_iter().collect());
        let keys = "local-hostname\npublic-keys/";
        let cases = [
            ("/openstack/latest/", Some("meta_data.json\nuser_data")),
            ("//openstack//latest/meta_data.json", Some("{}")),
            ("/openstack/2012-08-10", Some("meta_data.json\nuser_data")),
            ("/openstack/2012-08-10/meta_data.json", Some("{}")),
            ("/latest", Some("meta-data/")),
            ("/latest/meta-data/", Some(keys)),
            ("/2009-04-04/meta-data/", Some(keys)),
            ("/ec2/2009-04-04/meta-data/local-hostname", Some("h")),
            ("/1.0/meta-data/public-keys/", Some("0=key")),
            ("/latest/meta-data/public-keys/0/", Some("openssh-key")),
            ("/openstack/content/0000", Some("file")),
            ("/openstack/content/0001", None),
            ("/openstack/content", None),
            ("/content/0000", None),
            ("/openstack/late", None),
            ("/openstack/2009-04-04/meta_data.json", None),
            ("/2012-08-10/meta-data/", None),
            ("/openstack/latest/vendor_data.json", None),
        ];
        for (path, expected) in cases {
            assert_eq!(text(&tree, path).as_deref(), expected, "{path}");
        }
        assert_eq!(tree.get("openstack/latest/meta_data.json").unwrap().content_type, "application/json");
        let listed = |path, first, count| {
            let list = text(&tree, path).unwrap();
            let versions: Vec<&str> = list.lines().collect();
            assert_eq!((versions[0], versions.len(), versions[count - 1]), (first, count, "latest"), "{path}");
        };
        listed("/", "1.0", 10);
        listed("/ec2/", "1.0", 10);
        listed("/openstack", "2012-08-10", 11);
    }
}
