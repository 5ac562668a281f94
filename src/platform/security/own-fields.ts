/**
 * Returns a copy of an object without a prototype. Decisions about access read optional fields only from such a copy,
 * because a bug in the program can let an attacker add fields to `Object.prototype` (prototype pollution).
 */
export const ownFields = <T extends object>(object: T): T => Object.assign(Object.create(null), object);
