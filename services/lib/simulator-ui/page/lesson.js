// Prepares lessons for the page. Their file format is defined in
// `services/lib/simulator/src/lesson.rs`. A lesson can come from a link, so its content is
// untrusted and is only ever shown as text.

/** Joins lines into paragraphs, which are separated by empty lines. Each list item is one too. */
const paragraphsOf = (narration) =>
  narration
    .join("\n")
    .split(/\n\n+|\n(?=- )/)
    .map((paragraph) => paragraph.replaceAll("\n", " ").replace(/^- /, "• "));

const beginsSolution = (chapter) => chapter.narration[0]?.startsWith("Solution:");

/** Whether a lesson is a question that is followed by its solution. */
export const isExercise = (lesson) => lesson.runs.flat().some(beginsSolution);

/** A simulation's lessons by kind. The course's path skips the additions and the exercises. */
export function groupsOf({ lessons, exercises }) {
  const kindOf = ({ title }) => (title.startsWith("Addition:") ? "addition" : "lesson");
  return { lesson: [], addition: [], ...Object.groupBy(lessons, kindOf), exercise: exercises };
}

/**
 * Splits one of a lesson's runs into chapters. `start` is the index of the event before a chapter,
 * and `end` is the index of its last event. Commands without narration play as part of the previous
 * chapter, or before the first one. `index` is a chapter's position among the run's chapters.
 * `isSolution` marks the chapters of an exercise that follow its question.
 */
export function chaptersOf(lesson, run) {
  const chapters = [];
  let commands = 0;
  let start = 0;
  let isSolution = lesson.runs.slice(0, lesson.part).flat().some(beginsSolution);
  for (const chapter of lesson.runs[lesson.part]) {
    commands += chapter.commands.length;
    const last = run.events.findLastIndex((event) => event.command < commands);
    const end = Math.max(start, last);
    isSolution ||= beginsSolution(chapter);
    if (chapter.narration.length > 0) {
      const paragraphs = paragraphsOf(chapter.narration);
      const isQuestion = chapter.choices.length > 0 || paragraphs.at(-1).endsWith("?");
      const index = chapters.length;
      chapters.push({ ...chapter, index, paragraphs, start, end, isQuestion, isSolution });
    } else if (chapters.length > 0) {
      chapters.at(-1).end = end;
    }
    start = end;
  }
  return chapters;
}

/** The number of chapters with narration in some runs. */
export const countChapters = (runs) =>
  runs.flat().filter((chapter) => chapter.narration.length > 0).length;

/**
 * A lesson without its solution, if it is a challenge: it ends with the chapter that has the goal.
 * The narration after that becomes its `explanation`.
 */
export function withoutSolution(lesson) {
  const chapters = lesson.runs[lesson.part];
  const at = chapters.findIndex((chapter) => chapter.goal !== null);
  if (at < 0) return lesson;
  const posed = [...chapters.slice(0, at), { ...chapters[at], commands: [] }];
  const explanation = paragraphsOf(chapters[at + 1]?.narration ?? []);
  const runs = lesson.runs.with(lesson.part, posed);
  return { ...lesson, runs, goal: chapters[at].goal, explanation };
}

/** A challenge whose run the reader has changed. Only the chapter with the goal still applies. */
export const asAttempt = (lesson) => ({
  ...lesson,
  runs: lesson.runs.with(lesson.part, lesson.runs[lesson.part].slice(-1)),
  isAttempt: true,
});
