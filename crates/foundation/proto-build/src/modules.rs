//! Renders the module tree of a layer.
//!
//! The tree re-exports the lower layer. So users see one tree, and prost's relative paths to imported types resolve.

use std::collections::BTreeSet;

use crate::Layer;

/// The content of `layer.rs`.
pub(crate) fn render(layer: &Layer, additions: &str) -> String {
    let modules = render_children(layer, "");
    let reexport = layer.lower.map(|lower| format!("pub use ::{lower}::*;")).unwrap_or_default();
    let lower = layer.lower.map_or("None".to_owned(), |lower| format!("Some(&::{lower}::SCHEMA)"));
    format!(
        r#"
        #[expect(missing_docs, clippy::all, reason = "generated code; the .proto files are documented")]
        mod generated {{
            {reexport}
            {modules}
            /// The protocols of this layer and those below it.
            pub static SCHEMA: crate::schema::Schema = {{
                use crate::release::Format;
                use crate::schema::*;
                Schema {{ lower: {lower}, files: include_bytes!("files.binpb"), additions: &[{additions}] }}
            }};
        }}
        pub use generated::*;
        "#
    )
}

/// The modules below `prefix`, which is empty or ends with a dot.
fn render_children(layer: &Layer, prefix: &str) -> String {
    let below = layer.packages.iter().filter_map(|package| package.strip_prefix(prefix));
    let names: BTreeSet<&str> = below.filter_map(|rest| rest.split('.').next()).collect();
    let mut source = String::new();
    for name in names {
        let path = format!("{prefix}{name}");
        let mut body = render_children(layer, &format!("{path}."));
        if layer.packages.contains(&path.as_str()) {
            body += &format!("include!(\"mainstay.{path}.rs\");\n");
        }
        // This module hides the lower layer's module of the same name.
        if let Some(lower) = layer.lower.filter(|_| layer.shared_modules.contains(&path.as_str())) {
            body += &format!("pub use ::{lower}::{name}::*;\n");
        }
        source += &format!("pub mod {name} {{\n{body}}}\n");
    }
    source
}
