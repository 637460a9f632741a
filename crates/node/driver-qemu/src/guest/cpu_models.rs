//! The CPU models that this node can run, and the choice of a guest's model.
//!
//! A new guest gets the operator's model, else the one that the cell has found on all nodes of this vendor. It keeps that
//! model until it boots on a node that cannot run it, or requires a trait that the model lacks.

use std::collections::{BTreeMap, BTreeSet};

use driver::Assignment;
use driver::cpu_model::{self, BASELINE, MODELS_FACT, VENDOR_FACT, Vendor};
use qemu::accel::Accel;
use qemu::commands::{CpuModel, QueryCpuDefinitions, QueryCpuModelExpansion};
use qemu::qmp::{self, Line};
use qemu::tools::Tools;
use qemu::{Result, refused};
use serde_json::Value;

use crate::features;

/// The ranked models that a node can run completely.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunnableModels {
    /// `None` without KVM, or if the vendor has no ranking.
    vendor: Option<Vendor>,
    /// The models with their traits, worst first.
    models: Vec<(&'static str, BTreeSet<String>)>,
}

impl RunnableModels {
    /// Queries QEMU, whose description of the model `host` is given.
    pub(crate) async fn query(tools: &Tools, accel: Accel, host: &Value) -> Result<RunnableModels> {
        let vendor = host["vendor"].as_str().and_then(Vendor::from_id).filter(|_| accel == Accel::Kvm);
        let Some(vendor) = vendor else { return Ok(RunnableModels::default()) };
        RunnableModels::of_vendor(tools, accel, vendor).await
    }

    async fn of_vendor(tools: &Tools, accel: Accel, vendor: Vendor) -> Result<RunnableModels> {
        let mut commands = qmp::command(1, &QueryCpuDefinitions);
        for (id, name) in (2..).zip(vendor.ranking()) {
            commands.extend(qmp::command(id, &QueryCpuModelExpansion { r#type: "full", model: CpuModel { name } }));
        }
        let mut answers = BTreeMap::new();
        // The expansion of a model that this QEMU does not know fails.
        for line in features::ask(tools, accel, &commands).await? {
            if let Line::Return(id, value) = line {
                answers.insert(id, value);
            }
        }
        let definitions = answers.get(&1).and_then(Value::as_array);
        let definitions = definitions.ok_or_else(|| refused!("QEMU does not list its CPU models"))?;
        let is_complete = |it: &&Value| it["unavailable-features"].as_array().is_some_and(Vec::is_empty);
        let runnable = (2..).zip(vendor.ranking()).filter_map(|(id, name)| {
            definitions.iter().filter(is_complete).find(|it| it["name"] == name)?;
            Some((name, features::cpu_traits(&answers.get(&id)?["model"]["props"]).collect()))
        });
        Ok(RunnableModels { vendor: Some(vendor), models: runnable.collect() })
    }

    fn traits_of(&self, model: &str) -> Option<&BTreeSet<String>> {
        self.models.iter().find(|(name, _)| *name == model).map(|(_, traits)| traits)
    }

    /// Whether `model` lacks a trait of `required` that the best model has.
    fn lacks_trait(&self, model: &str, required: &[String]) -> bool {
        let (Some(own), Some((_, best))) = (self.traits_of(model), self.models.last()) else { return false };
        required.iter().any(|name| best.contains(name) && !own.contains(name))
    }
}

/// The CPU models of this node.
pub(crate) struct CpuModels {
    /// The operator's model.
    configured: Option<String>,
    /// `None` until QEMU has reported them.
    runnable: parking_lot::Mutex<Option<RunnableModels>>,
}

impl CpuModels {
    pub(crate) fn new(configured: Option<String>) -> CpuModels {
        CpuModels { configured, runnable: parking_lot::Mutex::default() }
    }

    /// Returns whether the models have changed.
    pub(crate) fn set_runnable(&self, runnable: &RunnableModels) -> bool {
        self.runnable.lock().replace(runnable.clone()).as_ref() != Some(runnable)
    }

    pub(crate) fn facts(&self, facts: &mut BTreeMap<String, String>) {
        if let Some(RunnableModels { vendor: Some(vendor), models }) = &*self.runnable.lock() {
            facts.insert(VENDOR_FACT.into(), vendor.id().into());
            facts.insert(MODELS_FACT.into(), models.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(","));
        }
    }

    /// The CPU traits that a guest gets if it requires them: those of the best model, unless the operator has named one.
    pub(crate) fn traits_on_request(&self) -> BTreeSet<String> {
        let runnable = self.runnable.lock();
        let best = runnable.as_ref().filter(|_| self.configured.is_none()).and_then(|it| it.models.last());
        best.map(|(_, traits)| traits.clone()).unwrap_or_default()
    }

    /// The model of a new guest.
    pub(crate) fn choose(&self, assignment: &Assignment) -> String {
        if let Some(configured) = &self.configured {
            return configured.clone();
        }
        let runnable = self.runnable.lock();
        let chosen = runnable.as_ref().and_then(|runnable| {
            let vendor = runnable.vendor?;
            let shared = assignment.cpu_models.get(vendor.id())?;
            let is_suitable = |model: &&str| {
                runnable.traits_of(model).is_some() && !runnable.lacks_trait(model, &assignment.cpu_traits)
            };
            // If the cell has not seen this node's last report, the node may lack the shared model and all better ones.
            let from_shared = vendor.ranking().skip_while(|model| *model != shared.as_str());
            from_shared.chain(vendor.ranking().rev()).find(is_suitable)
        });
        chosen.unwrap_or(BASELINE).to_owned()
    }

    /// Replaces the model of a guest that boots, if this node cannot run it or it lacks a required trait.
    pub(crate) fn adapt(&self, model: &mut String, assignment: &Assignment) {
        let lacks_trait = self.runnable.lock().as_ref().is_some_and(|it| it.lacks_trait(model, &assignment.cpu_traits));
        if lacks_trait || self.is_unavailable(model) {
            *model = self.choose(assignment);
        }
    }

    /// Refuses to continue a guest from its memory if this node cannot run its model. `fix` ends the message.
    pub(crate) fn require(&self, model: &str, fix: &str) -> Result<()> {
        if self.is_unavailable(model) {
            return Err(refused!("the node cannot run the server's CPU model {model}; {fix}"));
        }
        Ok(())
    }

    /// Whether `model` is one that a cell chooses, and that this node is known to lack.
    fn is_unavailable(&self, model: &str) -> bool {
        let is_chosen = model != BASELINE && self.configured.as_deref() != Some(model);
        is_chosen
            && cpu_model::all().any(|name| name == model)
            && self.runnable.lock().as_ref().is_some_and(|runnable| runnable.traits_of(model).is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AVX512: &str = "HW_CPU_X86_AVX512F";

    fn node(configured: Option<&str>, models: &[&'static str]) -> CpuModels {
        let traits = |model: &str| model.contains("Server").then(|| AVX512.to_owned()).into_iter().collect();
        let models = models.iter().map(|model| (*model, traits(model))).collect();
        let node = CpuModels::new(configured.map(str::to_owned));
        assert!(node.set_runnable(&RunnableModels { vendor: Some(Vendor::Intel), models }));
        node
    }

    fn cell(shared: &str, traits: &[&str]) -> Assignment {
        Assignment {
            cpu_models: [("GenuineIntel".into(), shared.into()), ("AuthenticAMD".into(), "EPYC-v2".into())].into(),
            cpu_traits: traits.iter().map(|name| (*name).to_owned()).collect(),
            ..Assignment::default()
        }
    }

    const NEW: [&str; 4] = [BASELINE, "Haswell-v2", "Skylake-Server-v3", "Icelake-Server-v6"];

    #[test]
    fn new_guest_gets_the_shared_model_or_a_required_one() {
        let new = node(None, &NEW);
        assert_eq!(new.choose(&Assignment::default()), BASELINE);
        assert_eq!(new.choose(&cell("Haswell-v2", &[])), "Haswell-v2");
        assert_eq!(new.choose(&cell("Haswell-v2", &[AVX512])), "Skylake-Server-v3");
        assert_eq!(new.choose(&cell("GraniteRapids-v1", &[])), "Icelake-Server-v6");
        assert_eq!(new.traits_on_request(), BTreeSet::from([AVX512.to_owned()]));
        let configured = node(Some("host"), &NEW);
        assert_eq!(configured.choose(&cell("Haswell-v2", &[])), "host");
        assert!(configured.traits_on_request().is_empty());
    }

    #[test]
    fn weaker_node_boots_a_guest_but_refuses_its_memory() {
        let (new, old) = (node(None, &NEW), node(None, &NEW[..2]));
        let booted = |node: &CpuModels, model: &str, traits: &[&str]| {
            let mut model = model.to_owned();
            node.adapt(&mut model, &cell("Haswell-v2", traits));
            model
        };
        assert_eq!(booted(&new, "Icelake-Server-v6", &[]), "Icelake-Server-v6");
        assert_eq!(booted(&new, BASELINE, &[]), BASELINE);
        assert_eq!(booted(&new, BASELINE, &[AVX512]), "Skylake-Server-v3");
        assert_eq!(["Icelake-Server-v6", "EPYC-v2"].map(|model| booted(&old, model, &[])), ["Haswell-v2"; 2]);
        assert_eq!(booted(&old, "host", &[]), "host");
        assert!(old.require("Icelake-Server-v6", "fix").unwrap_err().to_string().ends_with("Icelake-Server-v6; fix"));
        new.require("Icelake-Server-v6", "").unwrap();
    }

    #[tokio::test]
    async fn qemu_reports_only_complete_models() {
        let found = RunnableModels::of_vendor(&Tools::default().resolved(), Accel::Tcg, Vendor::Intel).await.unwrap();
        assert!(found.traits_of(BASELINE).unwrap().contains("HW_CPU_X86_SSE42"));
        assert_eq!(found.traits_of("Skylake-Server-v3"), None);
    }
}
