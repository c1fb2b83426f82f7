/** Recognizes the objects of pg, which ORMs use too. */

export function isPgPool(value: object): boolean {
  return "totalCount" in value;
}

export function isPgClient(value: object): boolean {
  return "processID" in value;
}
