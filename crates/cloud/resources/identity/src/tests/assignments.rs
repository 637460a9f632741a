//! Role assignment listings.

use store::Record;

use super::{Cloud, cloud};
use crate::Error;
use crate::ops::assignments::{Assignment, AssignmentFilter};
use crate::record::{Actor, Grant, Membership, Project, Target};

async fn effective(cloud: &Cloud, filter: AssignmentFilter) -> Vec<Assignment> {
    cloud.identity.effective_assignments(&filter).await.unwrap()
}

#[tokio::test]
async fn effective_roles_are_shown_where_they_are_inherited() {
    let cloud = cloud().await;
    let (anna, bob) = (cloud.user("anna").await, cloud.user("bob").await);
    let staff = cloud.group("staff", &[&anna, &bob]).await;
    let top = cloud.project("top").await;
    let middle = cloud.project_below("middle", Some(&top)).await;
    let leaf = cloud.project_below("leaf", Some(&middle)).await;
    let below = Target::ProjectsBelow(top.id.clone());
    let group_grant = cloud.assign(Actor::Group(staff.id), "member", below.clone()).await;
    let own = cloud.assign(Actor::User(anna.id.clone()), "reader", Target::Project(leaf.id.clone())).await;

    let at = |project: &Project| AssignmentFilter {
        target: Some(Target::Project(project.id.clone())),
        ..AssignmentFilter::default()
    };
    assert_eq!(effective(&cloud, at(&top)).await, []);
    // Two users with two roles each; one user also has one of the roles directly.
    let found = effective(&cloud, at(&leaf)).await;
    assert_eq!(found.len(), 5, "{found:?}");
    assert!(found.contains(&Assignment { grant: own.clone(), through: None }));
    assert!(found.iter().all(|it| it.grant == own || it.through.as_ref() == Some(&group_grant)));
    let inherited = AssignmentFilter { inherited: Some(true), ..at(&leaf) };
    assert_eq!(effective(&cloud, inherited).await.len(), 4);
    let direct = AssignmentFilter { inherited: Some(false), ..at(&leaf) };
    assert_eq!(effective(&cloud, direct).await.len(), 1);
    let tree = AssignmentFilter { subtree: true, ..at(&top) };
    assert_eq!(effective(&cloud, tree.clone()).await.len(), 9);
    let of_bob = AssignmentFilter { actor: Some(Actor::User(bob.id)), ..AssignmentFilter::default() };
    assert_eq!(effective(&cloud, of_bob).await.len(), 4);
    let readers = AssignmentFilter { role: Some(own.role.clone()), subtree: true, ..at(&middle) };
    assert_eq!(effective(&cloud, readers).await.len(), 5);

    let count_direct = async |filter: AssignmentFilter| cloud.identity.assignments(&filter).await.unwrap().len();
    assert_eq!(count_direct(tree).await, 2);
    assert_eq!(count_direct(at(&top)).await, 1);
    assert_eq!(count_direct(AssignmentFilter { inherited: Some(false), ..at(&top) }).await, 0);
}

/// More than one slice holds, and more than are expanded for one response.
#[tokio::test]
async fn many_assignments_are_read_in_parts_up_to_a_limit() {
    let cloud = cloud().await;
    let (project, reader) = (cloud.project("blue").await, cloud.role("reader").await.id);
    let group = cloud.group("all", &[]).await;
    let member = |number: usize| Membership { user: format!("u{number}").parse().unwrap(), group: group.id.clone() };
    cloud.write((0..2500).map(member).map(|it| (it.key(), it.encode()))).await;
    let target = Target::Project(project.id.clone());
    cloud.assign(Actor::Group(group.id.clone()), "reader", target.clone()).await;
    let all = AssignmentFilter { role: Some(reader), ..AssignmentFilter::default() };
    // The administrator has it in a project, a domain and the system.
    assert_eq!(effective(&cloud, all.clone()).await.len(), 2503);

    let below = |number: usize| Project {
        id: format!("p{number}").parse().unwrap(),
        name: format!("p{number}"),
        parent: Some(project.id.clone()),
        ..project.clone()
    };
    cloud.write((0..25).map(below).map(|it| (it.key(), it.encode()))).await;
    cloud.assign(Actor::Group(group.id), "reader", target.inherited()).await;
    let too_many = cloud.identity.effective_assignments(&all).await;
    assert!(matches!(&too_many, Err(Error::Invalid(text)) if text.contains("50000")), "{too_many:?}");
    let one = Actor::User("u7".parse().unwrap());
    assert_eq!(effective(&cloud, AssignmentFilter { actor: Some(one), ..all }).await.len(), 26);
    assert_eq!(cloud.identity.all::<Grant>().await.unwrap().len(), 5);
}
