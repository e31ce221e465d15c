//! Draws ratios to etcd as a bar chart.

const WIDTH: f64 = 760.0;
const LABEL_WIDTH: f64 = 320.0;
const BAR_WIDTH_MAX: f64 = 370.0;
const ROW_HEIGHT: f64 = 24.0;
const TOP: f64 = 60.0;

/// An SVG image with one bar for each ratio, and a line at etcd's value. The texts must not need
/// escaping.
pub fn svg(title: &str, ratios: &[(&str, f64)]) -> String {
    let scale = BAR_WIDTH_MAX / ratios.iter().map(|bar| bar.1).fold(1.0, f64::max);
    let bottom = TOP + ROW_HEIGHT * ratios.len() as f64;
    let (height, etcd) = (bottom + 12.0, LABEL_WIDTH + scale);
    let bars = ratios.iter().enumerate().map(|(row, (what, ratio))| {
        let (y, width) = (TOP + ROW_HEIGHT * row as f64, ratio * scale);
        let colour = if *ratio > 1.0 { "#b3541e" } else { "#1f6f8b" };
        format!(
            "<g transform='translate({LABEL_WIDTH} {y})'>\
             <text x='-8' y='13' text-anchor='end'>{what}</text>\
             <rect width='{width:.0}' height='17' fill='{colour}'/>\
             <text x='{width:.0}' dx='6' y='13'>{ratio:.2}x</text></g>\n"
        )
    });
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
         font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n\
         <text x='16' y='26' font-weight='bold'>Server CPU time relative to etcd: {title}</text>\n\
         <text x='{etcd:.0}' y='{TOP}' dy='-6' text-anchor='middle'>etcd</text>\n\
         <path d='M{etcd:.0} {TOP}V{bottom}' stroke='#999' stroke-dasharray='4'/>\n{}</svg>\n",
        bars.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_ratio_above_etcd_sets_the_scale() {
        let image = super::svg("title", &[("slow", 2.0), ("even", 1.0)]);
        assert!(image.contains("width='370'") && image.contains("width='185'"));
        assert!(image.contains("M505 "), "{image}");
    }
}
