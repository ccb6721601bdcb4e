import * as fc from "fast-check";
import { type Columns, layOutTable } from "../../../../src/cli/terminal/columns.js";

const columnsOf: Columns<ReturnType<typeof cells>> = {
  name: { heading: "N", cell: ({ name }) => name, isLeftAligned: true, shrinkOrder: 1 },
  wide: { heading: "W", cell: ({ wide }) => wide, dropOrder: 2 },
  narrow: { heading: "A", cell: ({ narrow }) => narrow, dropOrder: 1 },
  last: { heading: "L", cell: ({ last }) => last, dropOrder: 3 },
};
const cells = (widths: readonly number[]) => {
  const [name = 1, wide = 1, narrow = 1, last = 1] = widths;
  return { name: "n".repeat(name), wide: "w".repeat(wide), narrow: "a".repeat(narrow), last: "l".repeat(last) };
};
const laidOut = (widths: readonly number[], columns: number, hidden: readonly "wide"[] = []) =>
  layOutTable(columnsOf, [cells(widths)], { columns, color: false }, hidden);

describe("layOutTable", () => {
  test("restores a narrow column once a wider one has been dropped", () => {
    expect(laidOut([4, 20, 3, 3], 31)).toMatchObject({ dropped: ["narrow"] });
    expect(laidOut([4, 20, 3, 3], 20)).toMatchObject({
      dropped: ["wide"],
      lines: ["N       A    L", "nnnn  aaa  lll"],
    });
  });

  test("continues a wrapping column below itself, and still escapes its text", () => {
    const columns: Columns<object> = { id: {}, why: { isLeftAligned: true, shrinkOrder: 1, wraps: true } };
    const { lines } = layOutTable(columns, [{ id: "a1", why: "The cable is loose \u001b" }], {
      columns: 17,
      color: false,
    });
    expect(lines).toEqual(["ID  WHY", "a1  The cable is\n    loose \\u001b"]);
  });

  test("keeps the later columns on the first line of a wrapped row", () => {
    const columns: Columns<object> = { at: {}, why: { isLeftAligned: true, shrinkOrder: 1, wraps: true }, id: {} };
    const rows = [{ at: "09", why: "The cable is loose again", id: "a1" }];
    expect(layOutTable(columns, rows, { columns: 21, color: false }).lines[1]).toBe(
      "09  The cable is   a1\n    loose again",
    );
  });

  test("gives a hidden column no space and does not report it as dropped", () => {
    expect(laidOut([4, 20, 3, 3], 14, ["wide"])).toMatchObject({
      dropped: [],
      lines: ["N       A    L", "nnnn  aaa  lll"],
    });
  });

  test("drops no column that would fit and never exceeds the width", async () => {
    const width = fc.integer({ min: 1, max: 30 });
    await fc.assert(
      fc.property(fc.tuple(width, width, width, width), fc.integer({ min: 8, max: 120 }), (widths, columns) => {
        const { lines, dropped } = laidOut(widths, columns);
        const [, row = ""] = lines;
        expect(row.length).toBeLessThanOrEqual(columns);
        for (const column of dropped)
          expect(row.length + 2 + cells(widths)[column as keyof ReturnType<typeof cells>].length).toBeGreaterThan(
            columns,
          );
      }),
    );
  });
});
