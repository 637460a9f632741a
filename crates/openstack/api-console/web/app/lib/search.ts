// Searches through the APIs.

/** The filter for a search text: a part of a name, an id or an address. All long lists have it. */
export const searchFor = (text = "") => ({ "mainstay:search": text.trim() });
