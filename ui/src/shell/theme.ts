import { useLayoutEffect, useState } from "react";

export type Theme = ReturnType<typeof useTheme>;

export function useTheme() {
  const preferred = () => (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");
  const [theme, setTheme] = useState(() => localStorage.getItem("berth.theme") ?? preferred());
  useLayoutEffect(() => void (document.documentElement.dataset.theme = theme), [theme]);
  const other = theme === "dark" ? "light" : "dark";
  const toggle = () => {
    localStorage.setItem("berth.theme", other);
    setTheme(other);
  };
  return { other, toggle };
}
