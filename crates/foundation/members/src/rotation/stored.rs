//! The table of rotations, and the conversion to and from its stored form.

use pki::RetiredAuthority;
use proto::members::state::v1 as stored;
use store::{About, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use super::{Phase, Rotation};

fn retired_to_stored(authority: &RetiredAuthority) -> stored::RetiredCa {
    stored::RetiredCa { certificate: authority.certificate_pem.clone(), retired_us: authority.retired.as_micros() }
}

fn retired_from_stored(stored: stored::RetiredCa) -> RetiredAuthority {
    RetiredAuthority { certificate_pem: stored.certificate, retired: Wall::from_micros(stored.retired_us) }
}

impl Record for Rotation {
    const TABLE: &'static str = "ca-rotation/";
    const ABOUT: About<Rotation> =
        About::new("CA rotation", WrittenBy::Cell, RecordLimit::Operators).with_redaction(Redaction::Withheld);
    type Stored = stored::CaRotation;
    type Id = str;

    fn id(&self) -> String {
        self.kind.as_str().to_owned()
    }

    fn to_stored(&self) -> stored::CaRotation {
        stored::CaRotation {
            authority: self.id(),
            step: self.step,
            phase: self.phase.as_str().to_owned(),
            old_certificate: self.old.clone(),
            new_certificate: self.new.clone(),
            cross_certificates: self.cross_certificates.clone(),
            retired: self.retired.iter().map(retired_to_stored).collect(),
            generation: self.generation,
        }
    }

    fn from_stored(stored: stored::CaRotation) -> Result<Rotation, String> {
        let phase = Phase::ALL.into_iter().find(|phase| phase.as_str() == stored.phase);
        for certificate in [&stored.old_certificate, &stored.new_certificate] {
            pki::subject_of(certificate).map_err(|error| error.to_string())?;
        }
        Ok(Rotation {
            kind: stored.authority.parse()?,
            step: stored.step,
            phase: phase.ok_or_else(|| format!("{:?} is not a phase of a rotation", stored.phase))?,
            old: stored.old_certificate,
            new: stored.new_certificate,
            cross_certificates: stored.cross_certificates,
            retired: stored.retired.into_iter().map(retired_from_stored).collect(),
            generation: stored.generation,
        })
    }
}
