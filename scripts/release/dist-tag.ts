/** Chooses the npm dist-tag, so that `npm install holdfast` never moves to a prerelease or back to an older line. */

/** `published` has the versions that the registry already lists. */
export function distTagFor(version: string, published: readonly string[]): string {
  const isPrerelease = version.includes("-");
  const rivals = isPrerelease ? published : published.filter((each) => !each.includes("-"));
  if (!rivals.some((each) => isLater(each, version))) return isPrerelease ? "next" : "latest";
  const line = version.split(".").slice(0, 2).join(".");
  return `${isPrerelease ? "next" : "release"}-${line}`;
}

/** A stable version is later than its own prereleases. */
function isLater(left: string, right: string): boolean {
  if (right.startsWith(`${left}-`)) return true;
  if (left.startsWith(`${right}-`)) return false;
  return left.localeCompare(right, "en", { numeric: true }) > 0;
}
