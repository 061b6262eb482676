import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.connector.source.util.ratelimit.RateLimiterStrategy;
import org.apache.flink.connector.datagen.source.DataGeneratorSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.v2.DiscardingSink;

/**
 * A job of Flink that counts the numbers 0, 1, 2 and so on: {@code FlinkCount FILE}. It appends each number to
 * the file, and how many it has counted. Where it is and what it has counted are both in its checkpoints, so
 * the count is the number plus one, however often the job is recovered.
 */
public final class FlinkCount {
    private static final int NUMBERS_PER_SECOND = 100;

    public static void main(String[] arguments) throws Exception {
        StreamExecutionEnvironment environment = StreamExecutionEnvironment.getExecutionEnvironment();
        DataGeneratorSource<Long> numbers =
                new DataGeneratorSource<>(
                        number -> number,
                        Long.MAX_VALUE,
                        RateLimiterStrategy.perSecond(NUMBERS_PER_SECOND),
                        Types.LONG);
        environment
                .fromSource(numbers, WatermarkStrategy.noWatermarks(), "numbers")
                .keyBy(number -> 0)
                .map(new Count(arguments[0]))
                .sinkTo(new DiscardingSink<>());
        environment.execute("count");
    }

    private static final class Count extends RichMapFunction<Long, Long> {
        private final String file;
        private transient ValueState<Long> counted;

        Count(String file) {
            this.file = file;
        }

        @Override
        public void open(OpenContext context) {
            counted = getRuntimeContext().getState(new ValueStateDescriptor<>("counted", Types.LONG));
        }

        @Override
        public Long map(Long number) throws IOException {
            long count = (counted.value() == null ? 0 : counted.value()) + 1;
            counted.update(count);
            String line = number + " " + count + "\n";
            Files.writeString(Path.of(file), line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            return count;
        }
    }
}
