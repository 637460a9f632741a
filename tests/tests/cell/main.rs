//! Whole cells from outside: real processes of the binary, the fake driver, the public API over HTTPS.

mod audit;
mod backups;
mod boots_and_deletes;
mod capabilities;
mod configuration;
mod consoles;
mod events;
mod every_role_apart;
mod every_route;
mod image_imports;
mod images_apart;
mod joining;
mod malformed;
mod moves;
mod no_capacity;
mod operators;
mod pages;
mod placements;
mod quota;
mod released;
mod repeats;
mod reservations;
mod restore;
mod server_groups;
mod take_over;
mod volumes;
