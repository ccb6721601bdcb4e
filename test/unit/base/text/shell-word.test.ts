import { shortenOutsideCommands } from "../../../../src/base/text/shell-word.js";

describe("shortenOutsideCommands", () => {
  const TEXT = "It failed. Run `nomad job revert web 12`. Then wait.";

  test.each([
    { maxLength: 100, kept: TEXT },
    { maxLength: 41, kept: "It failed. Run `nomad job revert web 12`." },
    { maxLength: 38, kept: "It failed." },
    { maxLength: 16, kept: "It failed." },
  ])("keeps a command whole or leaves it out, within $maxLength characters", ({ maxLength, kept }) => {
    expect(shortenOutsideCommands(TEXT, maxLength)).toBe(kept);
  });

  test("keeps the beginning of a first sentence", () => {
    expect(shortenOutsideCommands("Its update needs `nomad job revert web 12`.", 30)).toBe("Its update needs");
  });
});
