// Finds the lines in which two texts differ.

import { difference } from "./code/lines.js";

const DIFF_LINES_MAX = 2000; // the running time is quadratic in the number of lines

/** Returns two arrays that mark the lines of each text that are not in the longest common subsequence. */
export function diffLines(left, right) {
    const marks = [left.map(() => false), right.map(() => false)];
    // Most texts differ in one region, so the common prefix and suffix are skipped.
    const { line: begin, removed, added } = difference(left, right);
    const [height, width] = [removed.length, added.length];
    marks[0].fill(true, begin, begin + height);
    marks[1].fill(true, begin, begin + width);
    if (height > DIFF_LINES_MAX || width > DIFF_LINES_MAX) return marks;
    const common = Array.from({ length: height + 1 }, () => new Uint16Array(width + 1));
    for (let i = height - 1; i >= 0; i--)
        for (let j = width - 1; j >= 0; j--)
            common[i][j] =
                left[begin + i] === right[begin + j]
                    ? common[i + 1][j + 1] + 1
                    : Math.max(common[i + 1][j], common[i][j + 1]);
    for (let i = 0, j = 0; i < height && j < width;) {
        if (left[begin + i] === right[begin + j]) marks[0][begin + i++] = marks[1][begin + j++] = false;
        else if (common[i + 1][j] >= common[i][j + 1]) i++;
        else j++;
    }
    return marks;
}

/**
 * Returns for each of `lines` the line that has replaced it in `others`, or "". `marks` and `otherMarks` are the
 * results of `diffLines`.
 */
export function counterparts(lines, marks, others, otherMarks) {
    let position = 0;
    return lines.map((_, index) => {
        if (marks[index]) return otherMarks[position] ? others[position++] : "";
        while (otherMarks[position]) position++;
        return others[position++];
    });
}
