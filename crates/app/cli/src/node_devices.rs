//! `mainstay node devices`: the PCI devices of this host, and whether each could be offered to guests.

use node_pci::{Finding, Host};
use serde_json::{Value, json};

use super::args::Output;
use super::{stdout, table};

pub(super) fn run(output: Output) -> anyhow::Result<()> {
    let findings = node_pci::survey(&Host::local());
    let head = ["ADDRESS", "ID", "DESCRIPTION", "DRIVER", "GROUP", "NUMA", "INTERFACE", "SR-IOV", "OFFERABLE"];
    let text = match findings.is_empty() {
        true => "this host has no PCI devices\n".to_owned(),
        false => table::columns(&head, &findings.iter().map(row).collect::<Vec<_>>()),
    };
    stdout::print(output, &text, &json!({ "devices": findings.iter().map(document).collect::<Vec<_>>() }))
}

fn row(Finding { function, description, obstacle }: &Finding) -> Vec<String> {
    let number = |number: Option<u32>| number.map(|number| number.to_string());
    let (enabled, maximum) = (function.virtual_functions, function.virtual_functions_max);
    let functions = (maximum > 0).then(|| format!("{enabled} of {maximum} VFs"));
    let cells = [
        Some(function.address.to_string()),
        Some(function.id.to_string()),
        Some(description.clone()),
        function.driver.clone(),
        number(function.group),
        number(function.numa_cell),
        (!function.interfaces.is_empty()).then(|| function.interfaces.join(",")),
        functions.or(function.parent.map(|parent| format!("VF of {parent}"))),
        Some(obstacle.as_ref().map_or_else(|| "yes".to_owned(), |why| format!("no: {why}"))),
    ];
    cells.into_iter().map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect()
}

fn document(Finding { function, description, obstacle }: &Finding) -> Value {
    json!({
        "address": function.address.to_string(),
        "id": function.id.to_string(),
        "description": description,
        "driver": function.driver,
        "iommu_group": function.group,
        "numa_cell": function.numa_cell,
        "interfaces": function.interfaces,
        "physical_function": function.parent.map(|parent| parent.to_string()),
        "virtual_functions": function.virtual_functions,
        "virtual_functions_max": function.virtual_functions_max,
        "offerable": obstacle.is_none(),
        "reason": obstacle,
    })
}
